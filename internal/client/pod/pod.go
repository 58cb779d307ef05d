package pod

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Ports of the chart's Services.
const (
	restPort    = "7420"
	clusterPort = "7425"
)

// Options configures New. All fields are required.
type Options struct {
	Name     string // the pod's name, STATEFULSET-ORDINAL
	Replicas int    // size of the StatefulSet; 1 means a standalone server
	Volume   string // the Strake volume to which the node plugins get access
	Getenv   func(string) string
	Secrets  Secrets
	Server   *client.Client // connected to the socket of this pod's server
	Log      *slog.Logger
}

// Pod is one pod of the server's StatefulSet.
type Pod struct {
	o     Options
	set   string   // name of the StatefulSet, and of the Service that selects all pods
	names []string // pod names by ordinal
	hosts []string // Service addresses: one per pod in a cluster, then the shared one

	invited map[string]time.Time // when this process last invited each pod; used only by Reconcile
}

// New reads the addresses of the Services from the environment variables that kubelet sets. It returns
// fsapi.Invalid if one is missing, or if the pod's ordinal is out of range.
func New(o Options) (*Pod, error) {
	p := &Pod{o: o, set: o.Name[:max(0, strings.LastIndex(o.Name, "-"))], invited: map[string]time.Time{}}
	for i := range o.Replicas {
		p.names = append(p.names, p.set+"-"+strconv.Itoa(i))
	}
	if !slices.Contains(p.names, o.Name) {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is not one of the %d pods of the server: do not scale the StatefulSet, "+
			"but set server.replicas in the chart", o.Name, o.Replicas)
	}
	services := []string{p.set}
	if o.Replicas > 1 {
		services = append(slices.Clone(p.names), p.set)
	}
	for _, name := range services {
		host := o.Getenv(strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "_SERVICE_HOST")
		if host == "" {
			return nil, fsapi.Errorf(fsapi.Invalid, "the Service %s was missing when this container started: 'helm upgrade' creates it",
				name)
		}
		p.hosts = append(p.hosts, host)
	}
	return p, nil
}

// Configure enables the REST door with HTTPS and sets the node's name and address. It returns fsapi.Invalid if
// cfg selects a certificate other than the server's own, which alone covers the addresses of the Services.
func (p *Pod) Configure(cfg *config.Config) error {
	if cfg.TLS.Mode != "off" && cfg.TLS.Mode != "own" || cfg.Rest.TLSCert != "" {
		return fsapi.Errorf(fsapi.Invalid, "nodes mount by the IP address of a Service, which only the server's own certificate has: "+
			"remove tls.mode and rest.tls_cert from server.config")
	}
	cfg.Rest.Listen, cfg.TLS.Mode = ":"+restPort, "own"
	cfg.TLS.Names = slices.Concat(cfg.TLS.Names, p.hosts)
	for _, key := range []string{"rest.listen", "tls.mode", "tls.names"} {
		cfg.SetFlag(key)
	}
	if p.o.Replicas > 1 {
		cfg.Cluster.Name, cfg.Cluster.Multicast = p.o.Name, false
		cfg.Cluster.Address = net.JoinHostPort(p.hosts[slices.Index(p.names, p.o.Name)], clusterPort)
	}
	return nil
}

// Keys of the Secrets: see the package's comment.
const (
	keyCluster   = "cluster"
	keyToken     = "token"
	keyTokenName = "token-name"
	keyCA        = "ca.pem"
)

func (p *Pod) joinSecret() string   { return p.set + "-join" }
func (p *Pod) mountsSecret() string { return p.set + "-mounts" }

// Polling intervals while the setup is incomplete, and once it is complete.
const (
	retryInterval   = 2 * time.Second
	recheckInterval = 30 * time.Second
)

// Join prepares an empty data directory. The first pod of a new installation leaves it empty, so that its server creates
// the store. Any other waits for its invite and calls join, until that succeeds or ctx ends.
func (p *Pod) Join(ctx context.Context, join func(invite string) error) error {
	var lastReason string
	for {
		err := p.joinOnce(ctx, join)
		if err == nil {
			return nil
		}
		if err.Error() != lastReason {
			lastReason = err.Error()
			p.o.Log.Info("waiting to join the cluster", "reason", lastReason)
		}
		if err := clock.Sleep(ctx, clock.Real, retryInterval); err != nil {
			return err
		}
	}
}

func (p *Pod) joinOnce(ctx context.Context, join func(invite string) error) error {
	if p.o.Replicas == 1 {
		return nil
	}
	s, err := p.o.Secrets.Get(ctx, p.joinSecret())
	switch {
	case err != nil:
		return err
	case s[p.o.Name] != "":
		return join(strings.TrimPrefix(strings.TrimSpace(s[p.o.Name]), "strake cluster join "))
	case s[keyCluster] == "" && p.o.Name == p.names[0]:
		return nil
	}
	return fsapi.Errorf(fsapi.NotExist, "the Secret %s has no invite for %s yet. If this pod has lost its volume, "+
		"put one of 'strake cluster invite --replace %[2]s' there, under the key %[2]s", p.joinSecret(), p.o.Name)
}
