package connection

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of Saved.URLs and Saved.Given. Together they leave room in a race for what a search finds.
const (
	maxURLs  = 40
	maxGiven = 8
)

// merged returns a new list of the first distinct addresses of some lists, at most limit.
func merged(limit int, lists ...[]string) (list []string) {
	for _, at := range slices.Concat(lists...) {
		if !slices.Contains(list, at) && len(list) < limit {
			list = append(list, at)
		}
	}
	return list
}

// Address is the URL at which the server answered last.
func (s *Server) Address() string { return s.known()[0] }

// known returns the addresses to try, the likeliest first. It reads the file, to which other processes add.
func (s *Server) known() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	given := s.Given
	if now, err := s.file.Load(); err == nil && now.Device.ID == s.Device.ID {
		given, s.urls = now.Given, merged(maxURLs, s.urls[:1], now.URLs, s.urls)
	}
	return merged(maxURLs+maxGiven, s.urls, given)
}

// reorder changes the list of addresses, in this process and in the file.
func (s *Server) reorder(change func(old []string) []string) {
	s.mu.Lock()
	s.urls = change(s.urls)
	s.mu.Unlock()
	_ = s.file.Update(s.Device.ID, func(now *Saved) { now.URLs = change(now.URLs) }) // else the next process finds out again
}

// prefer tries an address first from now on.
func (s *Server) prefer(at string) {
	s.reorder(func(old []string) []string { return merged(maxURLs, []string{at}, old) })
}

// Learn asks the server, through a client from Client, for the addresses that it has now, and saves them. Those that it
// no longer has are the first to be forgotten when the list is full: a VPN may only be down. A server of an earlier
// release tells none, which is no error.
func (s *Server) Learn(ctx context.Context, c *client.Client) error {
	got, err := client.Invoke(ctx, c, apiv1.ServerAddresses, api.Empty{})
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotSupported) || errors.Is(err, fsapi.Access) {
		return nil
	} else if err != nil {
		return err
	}
	usable := slices.DeleteFunc(got.URLs, func(at string) bool {
		e, err := endpointOf(at)
		return err != nil || e.tls != pairing.HasTLS(&s.Server)
	})
	s.reorder(func(old []string) []string { return merged(maxURLs, old[:1], usable, old) })
	return nil
}

// learnInterval is how often Follow asks, and how long it waits for an answer.
const learnInterval = 10 * time.Second

// Follow calls Learn until ctx ends, or the server refuses this computer: to ask on would count as guessing.
func (s *Server) Follow(ctx context.Context) {
	c := s.Client()
	defer c.CloseIdle()
	for {
		soon, cancel := context.WithTimeout(ctx, learnInterval)
		err := s.Learn(soon, c)
		cancel()
		if errors.Is(err, fsapi.Unauthorized) || clock.Sleep(ctx, clock.Real, learnInterval) != nil {
			return
		}
	}
}

// Moved verifies that the server is at an address, as people write it, and saves that beside the known ones. Running
// mounts use it from their next attempt to connect.
func (s *Server) Moved(ctx context.Context, address string) error {
	urls, err := candidates(address)
	if err != nil {
		return err
	}
	at, conn, err := s.dialAny(ctx, urls, nil)
	if err != nil {
		return err
	}
	_ = conn.Close()
	s.prefer(at)
	return s.file.Update(s.Device.ID, func(now *Saved) { now.Given = merged(maxGiven, []string{at}, now.Given) })
}
