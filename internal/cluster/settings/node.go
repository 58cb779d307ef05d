package settings

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Node is the shared settings in effect in one process. Safe for concurrent use.
type Node struct {
	// Live is the node's own configuration with the shared settings.
	Live *config.Live

	fs   osfs.FS
	path string // of the cache
	log  *slog.Logger

	applying sync.Mutex // held during Apply
	applied  atomic.Pointer[applied]
}

// applied holds the settings that a node has applied, and the resulting SettingsState without Trouble.
type applied struct {
	settings peer.Settings
	state    peer.SettingsState
}

// NewNode returns a Node without shared settings.
func NewNode(n *datadir.Node) *Node {
	x := &Node{Live: config.NewLive(n.Config), fs: n.FS, path: n.Dir.Settings(), log: n.Log}
	x.setApplied(peer.Settings{})
	return x
}

// OpenNode returns a Node with the cached settings, so that its doors open correctly before a leader is
// reachable.
func OpenNode(n *datadir.Node) *Node {
	x := NewNode(n)
	var s peer.Settings
	switch err := member.ReadJSON(x.fs, x.path, &s); {
	case err == nil:
		x.Live.Set(context.Background(), s.Values)
		x.setApplied(s)
	case !errors.Is(err, fsapi.NotExist):
		x.log.Warn("cannot read the cached shared settings: this node goes without until the leader sends them", "file", x.path, "err", err)
	}
	return x
}

// Apply puts s into effect, and returns when the doors have been reconfigured. It caches s on disk unless this is
// a single server, which is recognised by having Serves set and no Hosts.
func (x *Node) Apply(ctx context.Context, s peer.Settings) peer.SettingsState {
	x.applying.Lock()
	defer x.applying.Unlock()
	was := x.applied.Load()
	if len(s.Hosts) > 0 || !s.Serves {
		if err := x.cache(s); err != nil {
			x.log.Warn("cannot cache the shared settings: after a restart this node has older ones until the leader sends them", "file", x.path, "err", err)
		}
	}
	x.applied.Store(&applied{s, was.state}) // doors that open now use its Hosts
	if !maps.Equal(was.settings.Values, s.Values) {
		x.Live.Set(ctx, s.Values)
		x.log.Info("the shared settings are in effect", "changed", strings.Join(Changed(was.settings.Values, s.Values), " "))
	}
	x.setApplied(s)
	return x.State()
}

// cache writes s to the cache file if it has changed, or removes the file if s is empty. Secrets are omitted
// unless s.Stores is set.
func (x *Node) cache(s peer.Settings) error {
	s.Term, s.Values = 0, maps.Clone(s.Values)
	if !s.Stores {
		maps.DeleteFunc(s.Values, func(key, _ string) bool { return config.IsSecret(key) })
	}
	there, err := osfs.ReadFile(x.fs, x.path)
	if len(s.Values) == 0 {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err := x.fs.Remove(x.path); err != nil {
			return err
		}
		return x.fs.SyncDir(filepath.Dir(x.path))
	}
	b, err := json.Marshal(s)
	if err != nil || slices.Equal(b, ditto.Unseal(there)) {
		return err
	}
	return member.WriteFile(x.fs, x.path, b)
}

func (x *Node) setApplied(s peer.Settings) {
	own, now, usual := x.Live.Own(), x.Live.Now(), config.Default()
	state := peer.SettingsState{Digest: s.Digest(), Values: map[string]string{}, File: own.File}
	for _, key := range config.SharedKeys() {
		if text := now.Text(key); text != usual.Text(key) {
			state.Values[key] = summary(key, text)
		}
		if own.Overrides(s.Values, key) == key {
			state.Own = append(state.Own, key)
		}
		if own.Origins[key] == config.FromFlag {
			state.Flags = append(state.Flags, key)
		}
	}
	x.applied.Store(&applied{s, state})
}

// summary returns the form of a value for a SettingsState and for messages. Secrets, long values and lists of
// tables, which may contain secrets, are replaced by a checksum.
func summary(key, text string) string {
	if text == "" || text == "[]" || len(text) <= 120 && !strings.HasPrefix(text, "[{") && !config.IsSecret(key) {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("(checksum %x)", sum[:3])
}

// Changed returns the keys that differ, in order.
func Changed(was, now config.Shared) []string {
	keys := []string{}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(now))))) {
		before, had := was[key]
		if after, has := now[key]; had != has || before != after {
			keys = append(keys, key)
		}
	}
	return keys
}

// State returns the node's current configuration and the settings that it fails to honour.
func (x *Node) State() peer.SettingsState {
	state := x.applied.Load().state
	if err := x.Live.Trouble(); err != nil {
		state.Trouble = slices.Compact(slices.Sorted(strings.SplitSeq(err.Error(), "\n"))) // a port fails for the proxy, and for its door
	}
	return state
}

// Values are the shared settings that the node has.
func (x *Node) Values() config.Shared { return x.applied.Load().settings.Values }

// Hosts returns the names and addresses of all nodes, as last sent by the leader.
func (x *Node) Hosts() []string { return x.applied.Load().settings.Hosts }

// Show answers GET /v1/admin/config.
func (x *Node) Show(context.Context, api.Empty) (api.Settings, error) {
	now, shared := x.Live.Now(), x.Values()
	own, usual, live := x.Live.Own(), config.Default(), config.SharedKeys()
	out := api.Settings{File: now.File}
	for _, s := range config.Settings(*now) {
		overrides := false
		for key, text := range shared {
			if s.Key == key || strings.HasPrefix(s.Key, key+".") {
				overrides = s.Origin != config.FromShared && now.Text(key) != text
			}
		}
		one := api.Setting{Key: s.Key, Value: s.Value, IsDefault: s.Default, Doc: s.Doc, Origin: string(s.Origin), Overrides: overrides}
		if slices.Contains(live, s.Key) {
			one.Live, one.Secret, one.FixedBy = true, config.IsSecret(s.Key), own.Overrides(shared, s.Key)
			if text := usual.Text(s.Key); text != "[]" {
				one.DefaultValue = text
			}
		}
		out.Settings = append(out.Settings, one)
	}
	return out, nil
}
