package leader

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
)

// Names of the metadata settings that hold the command records.
const (
	commandPrefix   = "command/" // then the SHA-256 of the id, in hexadecimal: commandRecord
	coverageSetting = "commands" // coverage
)

// Bounds of the records that are kept.
const (
	commandLifetime = 10 * time.Minute
	maxCommands     = 4096
)

// coverage is the period in which every command was recorded. Within it, a missing record proves that a command
// was not executed.
type coverage struct {
	Term  uint64    `json:"term"`  // the last term that kept records; leaders of earlier releases keep none
	Since time.Time `json:"since"` // every command received after this time has a record
}

// commandRecord is the record of one command. It is made durable before the command starts.
type commandRecord struct {
	Time    time.Time `json:"time"`
	Refused bool      `json:"refused,omitempty"` // its outcome was queried before it arrived, so it must never run
	Status  int       `json:"status,omitempty"`
	Answer  []byte    `json:"answer,omitempty"` // sealed under the id, since it may hold a secret

	name    string
	running chan struct{} // closed when the command has ended; nil: it does not run on this leader
}

// Commands records the commands that carry an api.CommandHeader. A client whose answer was lost in a failover learns
// from the next leader whether it may send the command again. Safe for concurrent use.
type Commands struct {
	ns *Nodes

	mu       sync.Mutex       // held while old records are removed
	coverage coverage         // guarded by mu
	records  []*commandRecord // the oldest first; guarded by mu
}

// OpenCommands reads the records of earlier leaders. It must return before a door opens. It returns nil, which
// records nothing, if no other node can lead or the metadata cannot be written.
func OpenCommands(ctx context.Context, ns *Nodes) *Commands {
	if ns.o.Term == nil {
		return nil
	}
	c := &Commands{ns: ns}
	if err := c.load(ctx); err != nil {
		ns.n.Log.Warn("commands that a failover interrupts will not be repeated", "err", err)
		return nil
	}
	return c
}

func (c *Commands) load(ctx context.Context) error {
	m := c.ns.o.Meta
	_, err := m.SettingJSON(ctx, coverageSetting, "the coverage of commands", &c.coverage)
	if err := errors.Join(err, m.EachSetting(ctx, commandPrefix, func(name string, value []byte) error {
		r := &commandRecord{name: name}
		c.records = append(c.records, r)
		return json.Unmarshal(value, r)
	})); err != nil {
		return err
	}
	slices.SortFunc(c.records, func(a, b *commandRecord) int { return a.Time.Compare(b.Time) })
	if c.coverage.Term == 0 || c.coverage.Term+1 != c.ns.Fence() {
		c.coverage.Since = c.ns.n.Clock.Now()
	}
	c.coverage.Term = c.ns.Fence()
	return m.PutSettingJSON(ctx, coverageSetting, c.coverage)
}

// findOrAdd returns the record of an id. If there is none, it durably adds r. Concurrent calls share a commit.
func (c *Commands) findOrAdd(ctx context.Context, id string, r *commandRecord) (found *commandRecord, err error) {
	sum := sha256.Sum256([]byte(id))
	r.name, r.Time = commandPrefix+hex.EncodeToString(sum[:]), c.ns.n.Clock.Now()
	c.mu.Lock()
	if i := slices.IndexFunc(c.records, func(o *commandRecord) bool { return o.name == r.name }); i >= 0 {
		found = c.records[i]
	} else if err = c.trim(ctx, r.Time); err == nil {
		found, c.records = r, append(c.records, r)
	}
	c.mu.Unlock()
	if err == nil && (found == r || found.Refused) { // an earlier refusal may not be durable
		err = c.ns.o.Meta.PutSettingJSON(ctx, r.name, found)
	}
	return found, err
}

// trim removes old records, many at a time. REQUIRES mu.
func (c *Commands) trim(ctx context.Context, now time.Time) error {
	changes, kept := map[string][]byte{}, c.records
	if len(kept) == 0 || len(kept) < maxCommands && now.Sub(kept[0].Time) < 2*commandLifetime {
		return nil
	}
	for ; len(kept) > maxCommands*3/4 || len(kept) > 0 && now.Sub(kept[0].Time) > commandLifetime; kept = kept[1:] {
		changes[kept[0].name] = nil
		// Add a margin, since the record may carry the time of another leader's clock.
		if end := kept[0].Time.Add(2 * MaxClockSkew); end.After(c.coverage.Since) {
			c.coverage.Since = end
		}
	}
	changes[coverageSetting], _ = json.Marshal(c.coverage) // it has no field that could fail
	if err := c.ns.o.Meta.ChangeSettings(ctx, changes); err != nil {
		return err
	}
	c.records = kept
	return nil
}

// Begin implements rest.BeginCommand.
func (c *Commands) Begin(ctx context.Context, id string) (finish func(status int, body []byte), err error) {
	if c == nil {
		return func(int, []byte) {}, nil
	}
	r := &commandRecord{running: make(chan struct{})}
	found, err := c.findOrAdd(ctx, id, r)
	switch {
	case err != nil: // the error names the header, since the command may be the one that frees space
		close(r.running)
		return nil, fsapi.InField(api.CommandHeader, fsapi.Wrap(fsapi.KindOf(err), err, "record the command"))
	case found != r:
		return nil, fsapi.Errorf(fsapi.Conflict, "this %s was used before: POST %s tells the outcome", api.CommandHeader, apiv1.CommandOutcome.Path)
	}
	return func(status int, body []byte) {
		defer close(r.running)
		if status == 0 {
			return
		}
		r.Status, r.Answer = status, answerCipher(id).Seal(nil, nil, body, nil)
		c.mu.Lock()
		kept := slices.Contains(c.records, r)
		c.mu.Unlock()
		if value, err := json.Marshal(r); err == nil && kept {
			// If this write is lost, the next leader reports the outcome as unknown.
			_ = meta.UnsyncedSettings{Store: c.ns.o.Meta}.PutSetting(context.WithoutCancel(ctx), r.name, value)
		}
	}, nil
}

func answerCipher(id string) cipher.AEAD {
	key := sha256.Sum256([]byte("answer " + id))
	block, _ := aes.NewCipher(key[:]) // which has a valid size
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// Endpoint serves apiv1.CommandOutcome. The id is the caller's proof of having sent the command.
func (c *Commands) Endpoint() rest.Endpoint {
	return rest.JSON(apiv1.CommandOutcome, rest.RoleRead, c.outcome).ChecksOwnVolumes().AllowConfined()
}

// outcome returns the result of a command, and waits for it if it is running. An unknown command is recorded as
// refused, so that a delayed original cannot run after the client has sent it again.
func (c *Commands) outcome(ctx context.Context, req api.CommandOutcomeReq) (api.CommandOutcome, error) {
	if c == nil {
		return api.CommandOutcome{}, nil // Covers is 0, so the reply proves nothing
	}
	r, err := c.findOrAdd(ctx, req.Command, &commandRecord{Refused: true})
	if err != nil {
		return api.CommandOutcome{}, err
	}
	c.mu.Lock()
	covers := max(0, c.ns.n.Clock.Now().Sub(c.coverage.Since))
	c.mu.Unlock()
	if r.running != nil {
		select {
		case <-r.running:
		case <-ctx.Done():
			return api.CommandOutcome{}, fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "wait for the command")
		}
	}
	out := api.CommandOutcome{Begun: !r.Refused, Covers: covers}
	if body, err := answerCipher(req.Command).Open(nil, nil, r.Answer, nil); err == nil {
		out.Status, out.Body = r.Status, string(body)
	}
	return out, nil
}
