package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// OldestRelease is the oldest release whose nodes may be in one cluster with this one. See the package comment.
const OldestRelease = "v0.17.0"

// UpgradeAdvice says how a cluster with a node before OldestRelease is upgraded.
const UpgradeAdvice = "Upgrade every node to " + OldestRelease + " first, or stop all nodes, upgrade them, and start them again"

// TooOldError refuses a node that runs a release before OldestRelease.
type TooOldError struct {
	Node    string // its name, or "at HOST:PORT"
	Release string // as api.Version; "": too old to report it
}

// Cause is the message without UpgradeAdvice.
func (e *TooOldError) Cause() string {
	runs := "Strake " + e.Release
	if e.Release == "" {
		runs = "an old release of Strake"
	}
	return fmt.Sprintf("node %s runs %s, which cannot be in one cluster with %s: rolling upgrades work from %s on",
		e.Node, runs, ownRelease(), OldestRelease)
}

// Error implements error.
func (e *TooOldError) Error() string { return e.Cause() + ". " + UpgradeAdvice }

var ownRelease = sync.OnceValue(api.Version)

// CheckRelease returns a *TooOldError if release, in the format of api.Version, is malformed or before
// OldestRelease. The error's kind is fsapi.NoDevice, so that both ends treat the other as unreachable and keep
// trying. Other kinds would make an old node give up, fall back, or delete its metadata.
func CheckRelease(node, release string) error {
	if slices.Compare(parseRelease(release), parseRelease(OldestRelease)) >= 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.NoDevice, "%w", &TooOldError{Node: node, Release: release})
}

// IsBefore reports whether release, in the format of api.Version, is well-formed and older than other.
func IsBefore(release, other string) bool {
	r := parseRelease(release)
	return r != nil && slices.Compare(r, parseRelease(other)) < 0
}

// parseRelease returns the three numbers of a release, or nil.
func parseRelease(text string) []int {
	n := make([]int, 3)
	if _, err := fmt.Sscanf(text, "v%d.%d.%d", &n[0], &n[1], &n[2]); err != nil {
		return nil
	}
	return n
}

// The service and call by which nodes greet each other (package locate). It is open to every release: up to 0.17.0 the
// handshake names no release, and is the same in all of them, so only the reply to a greeting tells them apart.
const (
	LocateService = "locate"
	OpGreet       = 1
)

const (
	// callbackTimeout is how long a handshake waits for a caller's release. Its recorded address may be dead, and a voter
	// that calls gives up after a second.
	callbackTimeout = 500 * time.Millisecond
	callbackRetry   = time.Second
)

// checkServer checks the release of the node at address. If the handshake gave none, it asks the node.
func (i *Identity) checkServer(ctx context.Context, address, release string) error {
	if release != "" {
		return CheckRelease("at "+address, release)
	}
	_, err := i.askRelease(ctx, address)
	return err
}

// checkCaller is checkServer for a node that has connected to this one. A caller that does not answer in time is
// admitted, because a node that has moved must be able to report that. It is asked again until it answers, and
// disconnected if it is too old.
func (sc *serverConn) checkCaller(o *ServerOptions, c Caller, release string) error {
	if release != "" {
		return CheckRelease("at "+c.Address, release)
	}
	if c.NodeID == 0 || o.Addresses == nil {
		return nil
	}
	inTime, decided := make(chan error), make(chan struct{})
	defer close(decided)
	go func() {
		for {
			answered, err := o.askCaller(sc.ctx, c)
			select {
			case inTime <- err:
			case <-decided:
				if err != nil {
					_ = sc.raw.Close()
				}
			}
			if answered || clock.Sleep(sc.ctx, clock.Real, callbackRetry) != nil {
				return
			}
		}
	}()
	select {
	case err := <-inTime:
		return err
	case <-time.After(callbackTimeout):
		return nil
	}
}

// askCaller asks for a caller's release at all its addresses, and returns the result of CheckRelease if it has answered.
func (o *ServerOptions) askCaller(ctx context.Context, c Caller) (answered bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addresses := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(o.Addresses(c)))), func(at string) bool { return at == "" })
	type reply struct {
		from NodeID
		err  error
	}
	replies := make(chan reply, len(addresses))
	for _, at := range addresses {
		go func() {
			from, err := o.Identity.askRelease(ctx, at)
			replies <- reply{from, err}
		}()
	}
	for range addresses {
		if r := <-replies; r.from == c.NodeID {
			return true, r.err
		}
	}
	return false, nil
}

// askRelease greets the node at address, and returns its number with the result of CheckRelease. The number is 0 if
// there was no reply.
func (i *Identity) askRelease(ctx context.Context, address string) (NodeID, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var greeting struct {
		Name    string `json:"name"`
		Version string `json:"version"`
	}
	cl, peer, err := i.DialAny(ctx, address, LocateService)
	if err == nil {
		defer cl.Close()
		err = CallJSON(ctx, cl, OpGreet, struct{}{}, &greeting)
	}
	switch {
	case errors.Is(err, fsapi.NotSupported): // before 0.8.0
		return peer.NodeID, CheckRelease("at "+address, "")
	case err != nil:
		return 0, fsapi.Errorf(fsapi.NoDevice, "the node at %s does not report its release: %v", address, err)
	}
	return peer.NodeID, CheckRelease(greeting.Name, greeting.Version)
}
