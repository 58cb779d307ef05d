package export

import (
	"context"
	"errors"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/lru"
)

// Bounds of lookups on the host.
const (
	groupsAge     = time.Minute     // how long a result is used
	groupsTimeout = 5 * time.Second // of one lookup
	maxGroupUsers = 4096            // whose results are cached
	groupLookups  = 8               // at a time
)

// Groups finds the groups of users by uid, in Strake's own table and on the host. It must not be copied after use. Safe for
// concurrent use.
type Groups struct {
	// Own returns the gids of Strake's users with a uid; none if there is no such user. It must be cheap.
	Own func(uid uint32) []uint32
	// Host looks up a user on this machine. It is HostGroups, except in tests.
	Host  func(ctx context.Context, uid uint32) ([]uint32, error)
	Clock clock.Clock

	lookups keymutex.Mutex
	mu      sync.Mutex
	cache   lru.Cache[uint32, hostGroups] // guarded by mu
}

// hostGroups is the cached result of one call of Groups.Host.
type hostGroups struct {
	at   time.Time
	gids []uint32
}

// Of returns all groups of a user, which the caller must not change. For root, for a user whom the server does not know, and
// if g is nil, it returns sent.
func (g *Groups) Of(ctx context.Context, uid uint32, sent []uint32) []uint32 {
	if g == nil || uid == 0 {
		return sent
	}
	switch own, host := g.Own(uid), g.onHost(ctx, uid); {
	case len(own) > 0:
		return slices.Concat(own, host)
	case len(host) > 0:
		return host
	}
	return sent
}

// onHost calls Host through the cache. If a lookup fails, the last result stays valid for another groupsAge.
func (g *Groups) onHost(ctx context.Context, uid uint32) []uint32 {
	if last, fresh := g.cached(uid); fresh {
		return last
	}
	defer g.lookups.Lock(strconv.Itoa(int(uid % groupLookups)))()
	gids, fresh := g.cached(uid)
	if fresh { // another call was faster
		return gids
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), groupsTimeout) // other calls use the result
	defer cancel()
	if found, err := g.Host(ctx, uid); err == nil {
		gids = found
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cache.Limit = maxGroupUsers
	g.cache.Put(uid, hostGroups{g.Clock.Now(), gids}, 1)
	return gids
}

func (g *Groups) cached(uid uint32) (gids []uint32, fresh bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	last, ok := g.cache.Get(uid)
	return last.gids, ok && g.Clock.Now().Sub(last.at).Abs() < groupsAge
}

// HostGroups returns the gids of a user of this machine, the primary one included; none if there is no such user. It asks
// id(1), because a static program cannot use the name services of the C library, such as LDAP. Where that does not find the user,
// it reads /etc/passwd and /etc/group.
func HostGroups(ctx context.Context, uid uint32) ([]uint32, error) {
	number := strconv.FormatUint(uint64(uid), 10)
	out, err := exec.CommandContext(ctx, "id", "-G", number).Output()
	if err == nil {
		return parseGIDs(strings.Fields(string(out)))
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	u, err := user.LookupId(number)
	if _, unknown := errors.AsType[user.UnknownUserIdError](err); unknown {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	words, err := u.GroupIds()
	if err != nil {
		return nil, err
	}
	return parseGIDs(words)
}

func parseGIDs(words []string) (gids []uint32, err error) {
	for _, w := range words {
		n, err := strconv.ParseUint(w, 10, 32)
		if err != nil {
			return nil, err
		}
		gids = append(gids, uint32(n))
	}
	return gids, nil
}
