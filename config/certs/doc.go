// SPDX-License-Identifier: Apache-2.0

// Package certs issues every certificate and derives every password of a cluster. None is created or copied manually.
//
// There is one authority for each purpose, and a certificate of one is not accepted for another:
//
//   - Members: the links between the nodes. Every node derives this authority from PGQUORUM_SECRET at each start and signs
//     a certificate for its own name. Knowing the secret proves membership; no file on a volume does. The secret is
//     stretched first (Stretch), because the certificate that a port presents to any client would confirm a guess.
//   - Gateways: the links between gateways and nodes. Both ends derive this authority from PGQUORUM_GATEWAY_KEY, which is
//     stretched too. So a gateway needs no PGQUORUM_SECRET, and a new key shuts out every gateway that has the old one.
//   - Postgres: the server certificates that clients see. Its key comes from the cluster's seed, which was generated when the
//     cluster was formed and is a part of the replicated state. So a new PGQUORUM_SECRET changes nothing for clients, and
//     the certificate reveals nothing about the secret.
//
// Passwords inside Postgres come from the seed too (Password). `pgquorum rotate-keys` replaces the seed (PROTOCOL 9.14).
//
// To change the secret without an outage, a node trusts a second one: Key.Member takes both, and links with members of
// either.
//
// No check depends on the clock: certificates are valid from 1970 to 2099, and members do not check the time at all,
// because a machine without a clock battery starts in 1970. Postgres' key is ECDSA with SHA-256 and never Ed25519: channel
// binding (tls-server-end-point) uses the hash of the signature algorithm, and Ed25519 has none.
package certs
