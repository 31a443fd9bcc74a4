# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
#
# The container's command: one monitor, one OSD in memory, and the gateway.
set -eu
cat >/etc/ceph/ceph.conf <<END
[global]
fsid = $(cat /proc/sys/kernel/random/uuid)
mon_host = v2:127.0.0.1:3300
public_addr = 127.0.0.1
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
ms_mon_client_mode = crc
mon_data_avail_crit = 0
osd_objectstore = memstore
memstore_device_bytes = 4000000000
osd_pool_default_size = 1
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1
rgw_thread_pool_size = 32
rgw_frontends = beast port=7480 ssl_port=7443 ssl_certificate=/etc/ceph/tls.pem
END
mkdir -p /run/ceph /var/lib/ceph/mon/ceph-a /var/lib/ceph/osd/ceph-0
ceph-mon -i a --mkfs
ceph-mon -i a
ceph osd create
ceph-osd -i 0 --mkfs
ceph-osd -i 0
radosgw-admin user create --uid=test --display-name=test --access-key="$KEY_ID" --secret="$SECRET" >/dev/null
printf %s "$TLS" >/etc/ceph/tls.pem
exec radosgw -f
