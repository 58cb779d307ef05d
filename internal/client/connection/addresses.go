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

// Limits on the lengths of Saved.URLs and Saved.Given. Their sum is below maxCandidates, so that a race can also
// try the addresses that a Search finds.
const (
	maxURLs  = 40
	maxGiven = 8
)

// merged concatenates the lists into a new one, without duplicates and with at most limit entries.
func merged(limit int, lists ...[]string) (list []string) {
	for _, at := range slices.Concat(lists...) {
		if !slices.Contains(list, at) && len(list) < limit {
			list = append(list, at)
		}
	}
	return list
}

// Address returns the URL at which the server was last reached.
func (s *Server) Address() string { return s.known()[0] }

// known returns the addresses to try, the most likely first. It rereads the file, since other processes add to
// it.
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
	_ = s.file.Update(s.Device.ID, func(now *Saved) { now.URLs = change(now.URLs) }) // on failure, the next process relearns them
}

// prefer moves an address to the front of the list.
func (s *Server) prefer(at string) {
	s.reorder(func(old []string) []string { return merged(maxURLs, []string{at}, old) })
}

// Learn fetches the server's current addresses through c, which must come from Client, and saves them. Addresses
// that the server no longer reports move to the end and are dropped only when the list is full, since a VPN may
// just be down. It is not an error if the server is too old to report addresses.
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

// learnInterval is both the polling interval and the request timeout of Follow.
const learnInterval = 10 * time.Second

// Follow calls Learn periodically until ctx ends or the server rejects this computer's key. Further attempts
// would count as failed sign-ins.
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

// Moved verifies that the server is at an address that the user has typed, and adds it to the saved ones. Running
// mounts use it the next time they reconnect.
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
