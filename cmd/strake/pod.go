//go:build linux && !clientonly

package main

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/pod"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
)

// servePodCmd is `strake serve` for the Helm chart, which alone calls it.
type servePodCmd struct {
	configFlags
	Pod      string `help:"Name of this pod." env:"POD_NAME" required:"" placeholder:"NAME"`
	Replicas int    `help:"Number of pods of the server." default:"1"`
	Volume   string `help:"Strake volume that the nodes may mount." default:"kubernetes"`
	Probes   string `help:"Where kubelet asks for /healthz and /readyz." default:":9810" placeholder:"HOST:PORT"`
}

func (c *servePodCmd) Run(g *globals) error {
	secrets, err := pod.InCluster(os.Getenv)
	if err != nil {
		return err
	}
	cfg, err := c.loadToServe(g)
	if err != nil {
		return err
	}
	p, err := pod.New(pod.Options{
		Name: c.Pod, Replicas: c.Replicas, Volume: c.Volume, Getenv: os.Getenv, Secrets: secrets,
		Server: client.Dial("", "", cfg.Data.Dir), Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	if err := p.Configure(&cfg); err != nil {
		return err
	}
	if err := cfg.Validate(); err != nil {
		return err
	}
	return c.serve(g, p, &cfg)
}

func (c *servePodCmd) serve(g *globals, p *pod.Pod, cfg *config.Config) error {
	l, err := net.Listen("tcp", c.Probes)
	if err != nil {
		return err
	}
	probes := &http.Server{Handler: p.Probes(), ReadHeaderTimeout: 10 * time.Second}
	defer func() { _ = probes.Close() }()
	go func() { _ = probes.Serve(l) }() // kubelet notices if it ends
	unused, err := agent.Unused(cfg)
	if err == nil && unused {
		err = p.Join(g.ctx, func(invite string) error {
			_, err := agent.Join(g.ctx, *cfg, invite)
			return err
		})
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	go p.Reconcile(ctx)
	return runServer(g, *cfg)
}
