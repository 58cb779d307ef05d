package pairing

import (
	"crypto/subtle"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Lifetime is how long a code works.
const Lifetime = 10 * time.Minute

// maxPerUser bounds the unused codes of one user. A further code replaces the oldest.
const maxPerUser = 5

// Offer describes the access that redeeming a code gives.
type Offer struct {
	User   string
	Issuer string // the credential that created the code; it becomes the issuer of the device's key
	// Holds returns an error if the offer was withdrawn, as when its maker has lost the right to make it.
	Holds func() error
}

// Pending holds the unused codes, in memory only. Each works once, within Lifetime. Pending is safe for
// concurrent use.
type Pending struct {
	clock clock.Clock

	mu    sync.Mutex
	codes []pendingCode // the oldest first; guarded by mu
}

type pendingCode struct {
	Offer
	secret  string
	expires time.Time
}

// NewPending returns a Pending without codes.
func NewPending(clk clock.Clock) *Pending { return &Pending{clock: clk} }

// Add creates a code for an offer. id is this server's identity.
func (p *Pending) Add(id *api.ServerIdentity, o Offer) (c Code, expires time.Time) {
	c, expires = NewCode(id), p.clock.Now().Add(Lifetime).Round(0) // by the wall clock, which goes on while the machine sleeps
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire()
	var own []int
	for i := range p.codes {
		if p.codes[i].User == o.User {
			own = append(own, i)
		}
	}
	if len(own) >= maxPerUser {
		p.codes = slices.Delete(p.codes, own[0], own[0]+1)
	}
	p.codes = append(p.codes, pendingCode{o, c.secret, expires})
	return c, expires
}

// expire drops the codes whose time is over. REQUIRES mu.
func (p *Pending) expire() {
	now := p.clock.Now()
	p.codes = slices.DeleteFunc(p.codes, func(c pendingCode) bool { return !now.Before(c.expires) })
}

// Take consumes the code with this secret, and returns its offer. It returns the same fsapi.Unauthorized
// whether the code is unknown, used, expired or withdrawn.
func (p *Pending) Take(secret string) (Offer, error) {
	if o, ok := p.remove(secret); ok && o.Holds() == nil {
		return o, nil
	}
	return Offer{}, fsapi.Errorf(fsapi.Unauthorized, "this pairing code was used already, or has expired: get a new one from the console or 'strake pair'")
}

func (p *Pending) remove(secret string) (o Offer, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire()
	i := slices.IndexFunc(p.codes, func(c pendingCode) bool { return subtle.ConstantTimeCompare([]byte(c.secret), []byte(secret)) == 1 })
	if i < 0 {
		return o, false
	}
	o = p.codes[i].Offer
	p.codes = slices.Delete(p.codes, i, i+1)
	return o, true
}
