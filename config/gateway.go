// SPDX-License-Identifier: Apache-2.0

package config

import (
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A gateway is a proxy that leads clients to the primary. It runs inside a node, or alone in a container near the
// application. Alone, it needs only the list of nodes and a key of its own, PGQUORUM_GATEWAY_KEY, with which it cannot
// join the cluster.

// TLSRequire is the value of PGQUORUM_GATEWAY_TLS with which a gateway refuses clients without TLS.
const TLSRequire = "require"

const (
	gatewayCertVar    = "PGQUORUM_GATEWAY_TLS_CERT_FILE"
	gatewayCertKeyVar = "PGQUORUM_GATEWAY_TLS_KEY_FILE"
	gatewaySocketsVar = "PGQUORUM_GATEWAY_SOCKETS"
	machineVar        = "PGQUORUM_MACHINE"
)

// gatewayVars are the variables that a gateway reads. It ignores the others, so that it can share a node's environment.
var gatewayVars = []string{
	gatewayCertVar, gatewayCertKeyVar,
	peersVar, gatewayKeyVar, "PGQUORUM_GATEWAY_HBA", "PGQUORUM_GATEWAY_LOGICAL_MARKERS", "PGQUORUM_GATEWAY_MAX_LAG", "PGQUORUM_GATEWAY_OUTCOMES",
	"PGQUORUM_GATEWAY_SPARES", "PGQUORUM_GATEWAY_TLS", "PGQUORUM_GATEWAY_WAIT", "PGQUORUM_RAFT_PORT", "PGQUORUM_LOG_LEVEL", "PGQUORUM_LOG_FORMAT",
	gatewaySocketsVar, "PGQUORUM_GATEWAY_NAME", machineVar,
}

// IsOnlyForNodes reports whether a variable is one of pgquorum's that nothing needs in a gateway's container: neither the gateway,
// nor a command such as pgquorum dump.
func IsOnlyForNodes(name string) bool {
	plain := strings.TrimSuffix(name, fileSuffix)
	isRead := slices.Contains(gatewayVars, name) || slices.Contains(gatewayVars, plain) || isForReadingBackups(plain)
	isCached := plain == "PGQUORUM_CERT_NAMES" // a gateway keeps the certificate that a node has made of it
	isExposed := plain == secretVar            // whoever takes it from a gateway wants it gone
	return isOwnVariable(name) && !isRead && !isCached && !isExposed
}

// ParseGateway is Parse for a gateway. Only the fields that a gateway needs are set.
func ParseGateway(environ []string, readFile func(string) ([]byte, error)) (Config, []Warning, error) {
	p := &parser{vars: variables(), values: make(map[string]string), readFile: readFile}
	p.cfg.resolved = make(map[string]bool)
	p.rejectUnknown(environ)
	if lookupClean(environ, secretVar) != "" || lookupClean(environ, secretVar+fileSuffix) != "" {
		p.warn("%s is set: a gateway does not need it, and a compromised gateway would expose it", secretVar)
	}
	read := gatewayVars
	if lookupClean(environ, gatewaySocketsVar)+lookupClean(environ, gatewaySocketsVar+fileSuffix) != "" {
		read = append(slices.Clone(read), "PGPORT") // it replaces a single server, and listens on that server's port
	}
	p.vars = slices.DeleteFunc(p.vars, func(v variable) bool { return !slices.Contains(read, v.name) })
	p.readEnvironment(environ)
	p.decodeValues()
	if p.cfg.GatewayKey.Empty() && !p.hasProblem(gatewayKeyVar) {
		p.fail(gatewayKeyVar, "give it the value that the nodes have", "is missing; the nodes need it to authenticate gateways")
	}
	p.validateGatewayKey()
	p.validateGatewayOptions()
	p.requireOneOf("PGQUORUM_LOG_LEVEL", p.cfg.LogLevel, "debug", "info", "warn", "error")
	p.requireOneOf("PGQUORUM_LOG_FORMAT", p.cfg.LogFormat, "text", "json")
	p.requireIntRange("PGQUORUM_RAFT_PORT", p.cfg.RaftPort, 1, 65535)
	if dir := p.cfg.GatewaySockets; dir != "" && !filepath.IsAbs(dir) {
		p.fail(gatewaySocketsVar, "", "must be an absolute path")
	}
	p.requireIntRange("PGPORT", p.cfg.ServerPort(), 1, 65533) // the next two are the gateway's too
	p.parseMembers()
	if len(p.problems) > 0 {
		return Config{}, p.warnings, &Error{p.problems}
	}
	return p.cfg, p.warnings, nil
}

func (p *parser) validateGatewayOptions() {
	if p.cfg.Machine != "" && !IsCertName(p.cfg.Machine) {
		p.fail(machineVar, "for example 10.0.0.2", "is %s, which is neither a host name nor an address", p.cfg.Machine)
	}
	p.requireOneOf("PGQUORUM_GATEWAY_TLS", p.cfg.GatewayTLS, "allow", TLSRequire)
	switch cert, key := p.cfg.GatewayCertFile != "", p.cfg.GatewayCertKey != ""; {
	case cert && !key:
		p.fail(gatewayCertKeyVar, "name the file of the private key, which may be the same", "is missing, but "+gatewayCertVar+" is set")
	case key && !cert:
		p.fail(gatewayCertVar, "name the file of the certificate, which may be the same", "is missing, but "+gatewayCertKeyVar+" is set")
	}
	p.requireDurationRange("PGQUORUM_GATEWAY_WAIT", p.cfg.GatewayWait, time.Second, 10*time.Minute)
	if d := time.Duration(p.cfg.GatewayMaxLag); d != 0 {
		p.requireDurationRange("PGQUORUM_GATEWAY_MAX_LAG", d, 3*time.Second, 24*time.Hour)
	}
}
