// SPDX-License-Identifier: Apache-2.0

package status

import (
	"fmt"
	"strings"
)

// PathClient returns the Client of the backend ?pid=, on ?node= or the primary. Local socket only.
const PathClient = "/v1/client"

// Client is from where the client of a backend has connected.
type Client struct {
	Node    string `json:"node"`
	PID     uint32 `json:"pid"`
	Address string `json:"address"`
	Port    uint16 `json:"port"`
	Gateway string `json:"gateway,omitempty"` // The address that PostgreSQL sees. Absent if no gateway knows the connection.
}

// DescribeMissedRules is the warning about Doc.MissedRules.
func DescribeMissedRules(rules []string) string {
	const most = 5
	list := strings.Join(rules[:min(len(rules), most)], "; ")
	if len(rules) > most {
		list += fmt.Sprintf("; and %d more in pgquorum status --json", len(rules)-most)
	}
	return "These rules of pg_hba.conf miss a gateway's clients, because Postgres sees only the gateway's address: " + list +
		". To apply them, set PGQUORUM_GATEWAY_HBA=on"
}
