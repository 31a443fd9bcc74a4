// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestParseTransactionID(t *testing.T) {
	const uuid = "ab5d9044-1bdf-4202-896f-75e68e777938"
	id, err := ParseTransactionID("1A/1517210-725-" + uuid)
	if want := (TransactionID{End: 0x1A_0151_7210, XID: 725, Text: "725-" + uuid}); id != want || err != nil {
		t.Errorf("%+v, %v", id, err)
	}
	for _, bad := range []string{"", "725", "0/1517210", "0/1517210-725", "0/1517210-0-" + uuid, "0/1517210--1-" + uuid, "0/1517210-725-short", "x-725-" + uuid} {
		if id, err := ParseTransactionID(bad); err == nil {
			t.Errorf("%q is parsed as %+v", bad, id)
		}
	}
}
