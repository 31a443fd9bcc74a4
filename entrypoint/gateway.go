// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certfile"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/printable"
	"github.com/pgquorum/pgquorum/node/gatewayproc"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/node/tunnelproc"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// A gateway is a proxy that takes clients to the current primary, or to a standby. This file starts one, in either of
// two forms: standalone, in a container of its own, or as a child process of a node, whose PID 1 hands it the ports and
// keys.
//
// With PGQUORUM_GATEWAY_SOCKETS, a standalone gateway also stands in for the container of a single server. It then has
// the nodes' socket directories mounted, through which it serves the Unix socket, localhost and pgquorum's commands,
// and gets the server's TLS certificate.

// gatewayPorts are the consecutive ports on which a gateway listens.
var gatewayPorts = []gateway.PortKind{gateway.ToPrimary, gateway.ToStandby, gateway.Passthrough}

// gatewayDir is where a standalone gateway keeps the files that help its next start, if it can write there.
const gatewayDir = "/var/lib/postgresql"

// errNoGateway marks a problem with the container rather than with the configuration.
var errNoGateway = errors.New("the container cannot be a gateway")

// gatewayCommand runs a standalone gateway until the container is stopped. It needs neither Postgres nor a volume.
func gatewayCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	files := secrets.NewFiles(in.env)
	cfg, warnings, err := config.ParseGateway(in.env, files.Read)
	if err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitConfig
	}
	if cfg.GatewaySockets != "" { // it is in a server's place
		// A database that is still in that server's PGDATA is one that no node has taken over.
		if err := origin.CheckLeftBehind(config.Lookup(in.env, "PGDATA")); err != nil {
			fmt.Fprintf(in.stderr, "error: %v\n", err)
			return exitConfig
		}
	}
	lines := queueOutput(&in)
	defer lines.Flush()
	log, flush := newLogger(cfg, lines)
	defer flush()
	for _, w := range warnings {
		log.Warn("configuration", "reason", string(w))
	}
	tuneGateway(in.env)
	reread := files.Source(cfg, func() (config.Config, error) {
		cfg, _, err := config.ParseGateway(in.env, files.Read)
		return cfg, err
	})
	if _, err := untilStop(ctx, signals, func(ctx context.Context) error { return runGateway(ctx, cfg, in.env, reread, log) }); err != nil {
		fmt.Fprintf(in.stderr, "error: %v\n", err)
		if errors.Is(err, errNoGateway) {
			return exitConfig
		}
		return exitFailure
	}
	return exitOK
}

// nodeGatewayCommand is the gateway process of a node. Only PID 1 starts it.
func nodeGatewayCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	lines := queueOutput(&in)
	defer lines.Flush()
	_, err := untilStop(ctx, signals, func(ctx context.Context) error {
		return gatewayproc.Serve(ctx, func(ctx context.Context, o gatewayproc.ChildConfig, ports map[gateway.PortKind]net.Listener) error {
			log, flush := newLogger(config.Config{LogLevel: o.LogLevel, LogFormat: o.LogFormat}, lines)
			defer flush()
			log = log.With("process", "gateway")
			g, err := newGateway(o, gateway.Options{}, log)
			if err == nil {
				err = o.Certificate.Follow(ctx, g.UseCertificate, log)
			}
			if err != nil {
				return err
			}
			return g.Run(ctx, ports)
		})
	})
	if err != nil {
		fmt.Fprintf(in.stderr, "pgquorum gateway: %v\n", err)
		return exitFailure
	}
	return exitOK
}

// tunnelsCommand is the process of a node that serves the gateways' tunnels. Only PID 1 starts it.
func tunnelsCommand(ctx context.Context, in invocation) int {
	runtime.SetDefaultGOMAXPROCS() // children get one CPU, but all clients of other machines pass through this one
	tuneGateway(nil)
	fmt.Fprintf(in.stderr, "pgquorum %s: %v\n", tunnelproc.Command, tunnelproc.Serve(ctx))
	return exitFailure
}

// newGateway takes from opt what only a standalone gateway sets.
func newGateway(o gatewayproc.ChildConfig, opt gateway.Options, log *slog.Logger) (*gateway.Gateway, error) {
	if o.Identity() == nil {
		return nil, errors.New("there is no gateway key")
	}
	name, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("read the hostname: %w", err)
	}
	return gateway.New(gateway.Options{
		NodeEvents: opt.NodeEvents, PassesEncryption: opt.PassesEncryption, Advice: opt.Advice, Listening: opt.Listening,
		Version: version, Postgres: opt.Postgres, Machine: opt.Machine,
		Spares: o.Spares, Outcomes: o.Outcomes, DecodableMarkers: o.DecodableMarkers, AddressFile: o.AddressFile,
		Name: cmp.Or(opt.Name, name), Nodes: o.Nodes, Wait: o.Wait, MaxLag: o.MaxLag, Log: log, TLSOnly: o.TLSOnly, HBA: o.HBA,
		TLS: func(n cluster.NodeName) *tls.Config { return o.Identity().ClientTLS(n) }, Key: func() string { return o.Identity().Fingerprint },
	}), nil
}

func runGateway(ctx context.Context, cfg config.Config, env []string, reread secrets.Source, log *slog.Logger) (err error) {
	// First, so that the kernel holds clients during the deliberately slow derivation of the key.
	listeners, follow, err := listenForClients(ctx, cfg, log)
	if err != nil {
		return fmt.Errorf("listen for clients: %w", err)
	}
	socket, err := gatewaySocket()
	if err != nil {
		return err
	}
	keys, err := secrets.New(gatewayproc.CertificateName, cfg, reread, gatewayDir, log)
	if err != nil {
		return err
	}
	identity := func() *gatewayproc.Identity {
		s := keys.Current()
		return &gatewayproc.Identity{Identity: s.Gateway, Fingerprint: s.Gateways.Current.Fingerprint()}
	}
	opt := gateway.Options{Name: cfg.GatewayName, Machine: cfg.Machine, Postgres: config.DeclaredPostgres(env), NodeEvents: make(chan struct{}, 1), Listening: follow}
	nodes := sockets.Nodes{Dir: cfg.GatewaySockets}
	var primaryTLS sockets.PrimaryTLS
	// Without a certificate of its own, a gateway in a server's place does about TLS what the primary does.
	followsTLS := cfg.GatewaySockets != "" && cfg.GatewayCertFile == ""
	if followsTLS {
		opt.PassesEncryption = primaryTLS.PassesThrough
	}
	if cfg.GatewaySockets != "" {
		opt.Advice = nodes.StartAdvice
	}
	g, err := newGateway(gatewayproc.ChildConfig{Nodes: gatewayproc.Nodes(cfg.Members), Identity: identity, Wait: cfg.GatewayWait,
		Spares: cfg.GatewaySpares, Outcomes: cfg.GatewayOutcomes, DecodableMarkers: cfg.GatewayMarkers, AddressFile: gatewayDir + "/" + gatewayproc.AddressFile,
		TLSOnly: cfg.GatewayTLS == config.TLSRequire, HBA: cfg.GatewayHBA, MaxLag: time.Duration(cfg.GatewayMaxLag)}, opt, log)
	if err != nil {
		return err
	}
	if err := (certfile.Pair{Cert: cfg.GatewayCertFile, Key: cfg.GatewayCertKey}).Follow(ctx, g.UseCertificate, log); err != nil {
		return fmt.Errorf("%w: %w", errNoGateway, err)
	}
	commands := gatewayHealth(g)
	if cfg.GatewaySockets != "" {
		nodes.Primary = g.Primary
		local := sockets.Clients{Nodes: nodes, SocketDir: socketDir, Port: cfg.ServerPort(), Wait: g.Wait, Log: log}
		if err := local.Start(ctx, opt.NodeEvents); err != nil {
			return fmt.Errorf("%w: %w", errNoGateway, err)
		}
		if cfg.GatewayTLS != config.TLSRequire { // which only the gateway's own path enforces
			listeners[gateway.ToPrimary] = local.TakeLoopback(ctx, listeners[gateway.ToPrimary])
		}
		commands = nodes.Commands(commands)
		go (&sockets.LogGuide{Nodes: nodes, Log: log}).Run(ctx)
	}
	if followsTLS {
		go primaryTLS.Follow(ctx, nodes, g.UseCertificate, log)
	}
	go func() { // a failure shows in the health check
		if err := api.ServeLocal(ctx, socket, commands, log); err != nil {
			log.Warn("health checks are no longer answered", "err", err)
		}
	}()
	go watchGatewayKey(ctx, keys, g, log)
	log.Info("gateway started", "version", version)
	return g.Run(ctx, listeners)
}

// listenForClients opens the gateway's ports. In a server's place, follow makes them listen only where that does.
func listenForClients(ctx context.Context, cfg config.Config, log *slog.Logger) (listeners map[gateway.PortKind]net.Listener, follow func(clientauth.Listening), err error) {
	listeners = map[gateway.PortKind]net.Listener{}
	var following []*sockets.Port
	for i, d := range gatewayPorts {
		number := uint16(cfg.ServerPort() + i)
		if cfg.GatewaySockets == "" {
			listeners[d], err = (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", number))
		} else {
			var port *sockets.Port
			port, err = sockets.ListenPort(ctx, number)
			listeners[d], following = port, append(following, port)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return listeners, func(server clientauth.Listening) {
		for _, port := range following {
			if err := port.Follow(ctx, server); err != nil {
				log.Warn("could not listen where the server does", "err", err)
			}
		}
	}, nil
}

// gatewaySocket drops root and opens the socket for health checks.
func gatewaySocket() (net.Listener, error) {
	m := member{user: unprivilegedUser()}
	if err := m.chooseSocketDir(); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoGateway, err)
	}
	if err := m.user.dropPrivileges(); err != nil {
		return nil, err
	}
	return api.ListenSocket(m.runDir, -1, -1)
}

// gatewayHealth answers "pgquorum health". A gateway is alive while it answers, and ready while clients reach a
// primary. It has rejoined once it has had a server.
func gatewayHealth(g *gateway.Gateway) http.Handler {
	var rejoined atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+status.PathHealth, func(w http.ResponseWriter, r *http.Request) {
		out := status.Outcome{OK: true, Message: "no primary serves: clients wait"}
		if why := cmp.Or(g.ClusterMismatch(), g.BlockedReason(), g.LinkErrors()); why != "" {
			out.Message += "; " + why
		}
		rejoined.CompareAndSwap(false, g.HasServer())
		primary, failure := string(g.Primary()), g.PathFailure()
		switch {
		case primary == "":
		case failure != "":
			out.Message = "new clients cannot connect to " + primary + ": " + printable.Text(failure)
		default:
			out.Message = strings.TrimSuffix("clients are routed to "+primary+"; "+g.ClusterMismatch(), "; ")
		}
		query := r.URL.Query()
		failsReady := query.Get("ready") != "" && (primary == "" || failure != "")
		failsRejoined := query.Get("rejoined") != "" && primary == "" && !rejoined.Load()
		if failsReady || failsRejoined {
			out.OK = false
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_ = json.NewEncoder(w).Encode(out) // fails only if the client has gone
	})
	mux.HandleFunc("POST "+status.PathRequest, gatewayRequest)
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_ = json.NewEncoder(w).Encode(status.Outcome{Message: askANode})
	})
	return mux
}
