package pod

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reconcile creates the cluster, invites missing pods and keeps the Secrets current, until ctx is done. Every
// step is idempotent, so a new leader can take over at any point.
func (p *Pod) Reconcile(ctx context.Context) {
	var lastReason string
	for pause := retryInterval; clock.Sleep(ctx, clock.Real, pause) == nil; {
		attempt, cancel := context.WithTimeout(ctx, time.Minute)
		err := p.reconcileOnce(attempt)
		cancel()
		if err == nil {
			pause, lastReason = recheckInterval, ""
			continue
		}
		pause = retryInterval
		if err.Error() != lastReason && ctx.Err() == nil {
			lastReason = err.Error()
			p.o.Log.Info("the set-up for Kubernetes is not complete", "reason", lastReason)
		}
	}
}

func (p *Pod) reconcileOnce(ctx context.Context) error {
	if p.o.Replicas == 1 {
		return p.publish(ctx)
	}
	c, err := client.Invoke(ctx, p.o.Server, apiv1.ShowCluster, api.Empty{})
	if errors.Is(err, fsapi.NotExist) {
		c, err = p.initCluster(ctx)
	}
	if err != nil {
		return err
	}
	if c.Outage != nil {
		return errors.New(c.Outage.Text)
	}
	if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Leader && n.Name == c.Self }) {
		if err := p.invite(ctx, &c); err != nil {
			return err
		}
		if voters(&c) >= p.o.Replicas {
			return p.publish(ctx)
		}
	}
	if n := voters(&c); n < p.o.Replicas {
		return fsapi.Errorf(fsapi.Busy, "the cluster has %d of %d voters", n, p.o.Replicas)
	}
	return nil
}

func voters(c *api.Cluster) (n int) {
	for i := range c.Nodes {
		if c.Nodes[i].Voter {
			n++
		}
	}
	return n
}

// initCluster creates the cluster. Only pod 0 may do so, and only if the Secret records no cluster yet.
func (p *Pod) initCluster(ctx context.Context) (api.Cluster, error) {
	s, err := p.o.Secrets.Get(ctx, p.joinSecret())
	if err != nil {
		return api.Cluster{}, err
	}
	if s[keyCluster] != "" || p.o.Name != p.names[0] {
		return api.Cluster{}, p.errForeignStore()
	}
	return client.Invoke(ctx, p.o.Server, apiv1.InitCluster, api.ClusterInit{})
}

func (p *Pod) errForeignStore() error {
	return fsapi.Errorf(fsapi.Exist, "the volume of %s holds a store that does not belong to the cluster in the Secret %s: "+
		"give the pod its own volume back", p.o.Name, p.joinSecret())
}

// inviteRenewal is the age at which an invite is replaced: half of its lifetime.
const inviteRenewal = 30 * time.Minute

// invite records the cluster ID, and maintains an invite for each pod that is not a member. It never replaces a
// member, because a pod that looks empty may merely have the wrong persistent volume.
func (p *Pod) invite(ctx context.Context, c *api.Cluster) error {
	s, err := p.o.Secrets.Get(ctx, p.joinSecret())
	if err != nil {
		return err
	}
	if s[keyCluster] != "" && s[keyCluster] != c.ID {
		return p.errForeignStore()
	}
	want := map[string]string{keyCluster: c.ID}
	for _, name := range p.names {
		i := slices.IndexFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Name == name })
		switch {
		case i >= 0 && c.Nodes[i].State == api.NodeOnline:
			want[name] = ""
		case i < 0 && (s[name] == "" || time.Since(p.invited[name]) > inviteRenewal):
			v, err := client.Invoke(ctx, p.o.Server, apiv1.InviteNode, api.ClusterInvite{Lifetime: 2 * inviteRenewal})
			if err != nil {
				return err
			}
			want[name], p.invited[name] = v.Invite, time.Now()
		}
	}
	return p.update(ctx, p.joinSecret(), s, want)
}

// publish writes the URLs, the CA certificate and a valid token to the Secret of the node plugins.
func (p *Pod) publish(ctx context.Context) error {
	s, err := p.o.Secrets.Get(ctx, p.mountsSecret())
	if err != nil {
		return err
	}
	var ca strings.Builder
	if err := client.Download(ctx, p.o.Server, apiv1.CACertificate, api.Empty{}, &ca); err != nil {
		return err
	}
	var urls []string
	for _, host := range p.hosts[:p.o.Replicas] {
		urls = append(urls, "https://"+net.JoinHostPort(host, restPort))
	}
	want := map[string]string{keyCA: ca.String(), "url-" + strconv.Itoa(p.o.Replicas): strings.Join(urls, ",")}
	l, err := client.Invoke(ctx, p.o.Server, apiv1.ListTokens, api.Empty{})
	if err != nil {
		return err
	}
	valid := func(t api.Token) bool { return t.Name == s[keyTokenName] && slices.Contains(t.Volumes, p.o.Volume) }
	if s[keyToken] != "" && slices.ContainsFunc(l.Tokens, valid) {
		return p.update(ctx, p.mountsSecret(), s, want)
	}
	return p.issueToken(ctx, s, want)
}

// issueToken publishes a new token. Earlier ones stay valid, since mounts may use them.
func (p *Pod) issueToken(ctx context.Context, s, want map[string]string) error {
	_, err := client.Invoke(ctx, p.o.Server, apiv1.CreateVolume, api.VolumeCreate{Name: p.o.Volume})
	if err != nil && !errors.Is(err, fsapi.Exist) {
		return err
	}
	// This write comes first, so that no tokens pile up while the Secret cannot be written.
	name := "kubernetes-nodes-" + strings.ToLower(rand.Text()[:8])
	if err := p.o.Secrets.Patch(ctx, p.mountsSecret(), map[string]string{keyTokenName: name, keyToken: ""}); err != nil {
		return err
	}
	t, err := client.Invoke(ctx, p.o.Server, apiv1.CreateToken, api.TokenCreate{Name: name, Role: "write", Volumes: []string{p.o.Volume}})
	if err != nil {
		return err
	}
	want[keyToken] = t.Secret
	return p.update(ctx, p.mountsSecret(), s, want)
}

// update patches a Secret with want, unless its current content, has, already includes it.
func (p *Pod) update(ctx context.Context, secret string, has, want map[string]string) error {
	for key, value := range want {
		if has[key] != value {
			return p.o.Secrets.Patch(ctx, secret, want)
		}
	}
	return nil
}
