package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	neturl "net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drill"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/vfs/local"
)

// DrillOptions are the parts of a store that a drill needs.
type DrillOptions struct {
	Node     *datadir.Node
	Engine   kv.Engine
	Meta     *meta.Store
	Drives   *drives.Table
	Damage   *damage.Register
	Backups  *backup.Manager
	Scrubber *metascrub.Scrubber // nil: the store has none
	Budget   *local.Budget
	Nodes    *leader.Nodes
	Groups   *group.Groups
	Routes   *route.Table
	Failover bool // the metadata is replicated among voters

	GroupClient func(group uint32) *client.Client
	Survival    func(context.Context) (*api.Survival, error)
}

// Drills connects package drill to a running store. A drill simulates the loss of a disk or machine, and checks
// that the files can be read from the rest. Drills supplies the locations of drives, metadata and keys, runs the
// drill in all metadata groups, and reports its results.
type Drills struct {
	*drill.Runner
	o DrillOptions
}

// NewDrills loads the result of the last drill. Schedule runs the periodic ones.
func NewDrills(opts DrillOptions) *Drills {
	n := opts.Node
	d, c := &Drills{o: opts}, &n.Config.Drill
	o := drill.Options{
		Engine: opts.Engine, Meta: opts.Meta, Keys: n.Keys, Layout: d.layout, OwnKeys: d.ownKeys, SharedKeyring: d.sharedKeyring,
		Survival: opts.Survival, OnBadPart: d.noteBadPart,
		FS: n.FS, Scratch: filepath.Join(n.Dir.Path, "drill"), File: n.Dir.Drill(),
		Sample: int64(c.Sample), Download: int64(c.Download), Every: c.Every, Without: c.Without, Clock: n.Clock, Log: n.Log,
	}
	if n.Config.Engine.Bucket() {
		o.Follow = d.follow
	}
	if opts.Scrubber != nil {
		o.Repair = d.repair
	}
	d.Runner = drill.New(o)
	return d
}

// machine returns this node's name, or api.DrillMachine outside a cluster.
func (d *Drills) machine() string {
	self, _ := d.o.Nodes.Table.Leader()
	return cmp.Or(self.Name, api.DrillMachine)
}

// locate describes a path of this machine, or the URL of a bucket.
func (d *Drills) locate(kind drill.Kind, name, where string) drill.Place {
	at, path := drill.Place{Kind: kind, Name: name, Where: where}, where
	if u, err := neturl.Parse(where); err == nil && u.Scheme == "file" {
		path = u.Path
	} else if drives.IsURL(where) {
		at.Disk, at.Remote = drives.PlaceOf(&meta.DriveRecord{Kind: drives.KindBucket, Where: where}).Disk, "a bucket"
		if d.o.Drives.IsLocalBucket(where) { // the drill is still of use: it tries a recovery from that bucket
			at.Remote = "a bucket, but on this machine, and would really be lost with it"
		}
		return at
	}
	on := device.Of(path)
	at.Disk, at.InData = on.Disk, strings.HasPrefix(path, d.o.Node.Dir.First().Path+"/")
	if on.Share != "" && !at.InData && kind != drill.KindData {
		at.Remote = "mounted from " + on.Share
	} else {
		at.Node = d.machine()
	}
	return at
}

// drivePlace describes a drive. open is nil if the drive is unreachable. Its path is then not accessed, since
// that may hang.
func (d *Drills) drivePlace(rec *meta.DriveRecord, open drive.Drive) drill.Place {
	at := drill.Place{Kind: drill.KindDrive, Name: rec.Name, Where: rec.Where}
	on, path, _ := drives.SplitNodePath(rec.Where)
	switch {
	case open == nil:
	case rec.Kind != drives.KindNode:
		at = d.locate(drill.KindDrive, rec.Name, rec.Where)
	case on == d.machine():
		at = d.locate(drill.KindDrive, rec.Name, path)
		at.Where, at.Node, at.Remote = rec.Where, on, "" // only this node serves it, wherever it is mounted from
	default:
		at.Node, at.Disk, at.InData = on, open.Info().Disk, strings.Contains(path+"/", datadir.Layout{Path: "/"}.MainDrive()+"/")
	}
	if at.Remote == "" && d.o.Drives.Get(rec.ID).UnknownDisks {
		at.Caveat = "its disks cannot be determined, and may be among the lost ones"
	}
	if rec.Kind != drives.KindNode || on == d.machine() {
		at.Find = func(ctx context.Context) error { return recovery.FindDrive(ctx, d.o.Node, *rec) }
	}
	at.Domain, at.Drive = rec.Domain, open
	return at
}

// noteBadPart implements drill.Options.OnBadPart. It records the damage as if fsck had found it, so that the part
// no longer counts as a copy, and a scrub or fsck repairs it.
func (d *Drills) noteBadPart(b blob.BadPart) {
	if !fsapi.IsDamage(b.Err) || !d.o.Drives.Get(b.Drive).Readable {
		return
	}
	ctx := context.Background() // the register bounds its writes
	seg, err := d.o.Meta.Segment(ctx, b.Segment)
	if err == nil && slices.ContainsFunc(seg.Copies, func(c fsapi.Placement) bool { return slices.Contains(c.Drives, b.Drive) }) {
		d.o.Damage.Add(ctx, b.Segment, b.Drive, damage.ByFsck, b.Err)
	}
}

// repair implements drill.Options.Repair.
func (d *Drills) repair(ctx context.Context, deep, scheduled bool) (notes []string) {
	mayRead := func(in drive.Info, bytes int64) bool {
		return !scheduled || in.Kind != drives.KindBucket || bytes <= int64(d.o.Node.Config.Drill.Download)
	}
	found, err := d.o.Scrubber.Scrub(ctx, metascrub.Scope{Repair: true, Deep: deep, Wake: !scheduled, MayRead: mayRead})
	for _, f := range found {
		state := "not repaired: "
		if f.Repaired {
			state = "repaired after this drill: "
		}
		notes = append(notes, state+problem.OneLine(f.Err))
	}
	if errors.Is(err, fsapi.CodeOutage) {
		notes = append(notes, "a copy of the metadata was not checked: "+problem.OneLine(err))
	} else if err != nil {
		notes = append(notes, "the repair of the metadata and its copies failed: "+problem.OneLine(err))
	}
	return notes
}

// layout implements drill.Options.Layout.
func (d *Drills) layout() *drill.Layout {
	n := &d.o
	l := &drill.Layout{Machine: d.machine(), UnsyncedBytes: n.Budget.Used()}
	var stores []drill.Place
	for _, e := range n.Drives.List() {
		open, err := n.Drives.Set.Drive(e.ID)
		if err != nil || !e.Readable {
			open = nil
		}
		at := d.drivePlace(&e.DriveRecord, open)
		at.InEngineBucket = drives.InEngineBucket(n.Node.Config.Engine.URL, e.Where)
		stores = append(stores, at)
	}
	for _, where := range n.Node.Config.Backup.To {
		at := drill.Place{Kind: drill.KindBackup, Name: where}
		if open := n.Backups.Find(where, 0); open != nil {
			at = d.locate(drill.KindBackup, where, where)
			at.Drive = open
		}
		stores = append(stores, at)
	}
	if st := n.Backups.Status(); st.HasBase {
		l.MetadataBytes = st.CheckpointBytes + st.BytesSinceCheckpoint
		has := map[fsapi.DriveID]kv.Seq{}
		for _, c := range st.Drives {
			if c.Err == nil && !c.Behind {
				has[c.ID] = c.Seq
			}
		}
		for i := range stores {
			if at := &stores[i]; at.Drive != nil {
				at.Seq = has[at.Drive.Info().ID]
			}
		}
	}
	if n.Node.Config.Engine.Bucket() {
		l.MetadataBytes = max(l.MetadataBytes, n.Engine.Stats().DiskBytes)
	}
	l.Places = append(d.metadataPlaces(stores), stores...)
	if n.Failover {
		l.Voters = func(lost func(string) bool) (int, int) {
			return n.Nodes.VotesWithout(func(m member.Member) bool { return lost(m.Name) })
		}
		l.Takeover = func(ctx context.Context, lost func(string) bool) string {
			if o := leader.DryRunTakeover(ctx, n.Nodes, func(m member.Member) bool { return lost(m.Name) }); o != nil {
				return o.Text
			}
			return ""
		}
	}
	groupDisks(l.Places)
	return l
}

// groupDisks gives places whose disks overlap the same Disk.
func groupDisks(places []drill.Place) {
	disks := make([]string, len(places))
	for i := range places {
		disks[i] = places[i].Disk
	}
	groups := drive.DiskGroups(disks)
	for i := range places {
		places[i].Disk = groups[disks[i]]
	}
}

// metadataPlaces returns the data directories of all nodes, and the bucket or TiKV cluster that holds the
// metadata. The disk of another node's data directory is inferred from the drive inside that directory.
func (d *Drills) metadataPlaces(drives []drill.Place) []drill.Place {
	n := d.o.Node
	self, _ := d.o.Nodes.Table.Leader()
	own := d.locate(drill.KindData, self.Name, n.Dir.Path)
	own.InData = false
	list := []drill.Place{own}
	for _, m := range d.o.Nodes.Table.Members() {
		if m.Name == self.Name {
			continue
		}
		at := drill.Place{Kind: drill.KindData, Name: m.Name, Node: m.Name}
		if i := slices.IndexFunc(drives, func(p drill.Place) bool { return p.Node == m.Name && p.InData }); i >= 0 {
			at.Disk = drives[i].Disk
		}
		list = append(list, at)
	}
	switch e := &n.Config.Engine; {
	case e.Bucket():
		list = append(list, d.locate(drill.KindMetadata, "", e.URL))
	case e.TiKV():
		list = append(list, drill.Place{Kind: drill.KindMetadata, Name: "tikv", Where: e.URL, Remote: "a TiKV cluster"})
	}
	return list
}

// ownKeys implements drill.Options.OwnKeys.
func (d *Drills) ownKeys() (keys []drill.Key, err error) {
	n := d.o.Node
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return nil, err
	}
	inFile := func(kek keyring.KEK, what, path string) drill.Key {
		return drill.Key{KEK: kek, Name: what + path, At: d.locate(drill.KindKey, "", path)}
	}
	for _, kek := range keks {
		switch c := &n.Config.Data; {
		case kek.Name() == keyring.KindFile.String():
			keys = append(keys, inFile(kek, "the key file ", n.Config.Keys.File))
		case kek.Name() != keyring.KindPassword.String():
			keys = append(keys, drill.Key{KEK: kek, Name: "the key service " + kek.Name()})
		case c.PasswordFile != "":
			keys = append(keys, inFile(kek, "the password in ", c.PasswordFile))
		case os.Getenv(c.PasswordEnv) != "":
			keys = append(keys, drill.Key{KEK: kek, Name: "the password in the server's " + c.PasswordEnv, At: drill.Place{Node: d.machine(), InData: true}})
		default: // not kek itself, which would finish a change of the password that is under way
			if text, err := keyring.PasswordFrom(keyring.Sources{FS: n.FS, File: datadir.PasswordDir(n).Password()}); err == nil {
				keys = append(keys, inFile(keyring.Password(text, keyring.Params{}), "the password in ", datadir.PasswordDir(n).Password()))
			}
		}
	}
	return keys, nil
}

// sharedKeyring implements drill.Options.SharedKeyring.
func (d *Drills) sharedKeyring(ctx context.Context) ([]byte, error) {
	store, err := d.o.Node.SharedPart(ctx, datadir.BucketKeys)
	if err != nil {
		return nil, err
	}
	data, err := d.o.Node.KeyringIn(ctx, store).Load()
	return data, errors.Join(err, store.Close())
}

// follow implements drill.Options.Follow.
func (d *Drills) follow(ctx context.Context, key []byte, cache *readonly.Scratch) (kv.Engine, error) {
	n := d.o.Node
	store, err := n.SharedPart(ctx, datadir.BucketMeta)
	if err != nil {
		return nil, err
	}
	e, err := cache.Follow(ctx, bucket.Options{Objects: store, Key: key, DiskBytes: int64(n.Config.Engine.Cache), Clock: n.Clock})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return closingEngine{e, store.Close}, nil
}

// closingEngine closes an engine's object store after the engine.
type closingEngine struct {
	kv.Engine
	after func() error
}

// Close implements kv.Engine.
func (e closingEngine) Close() error { return errors.Join(e.Engine.Close(), e.after()) }

// Endpoints returns the routes of drills.
func (d *Drills) Endpoints() []rest.Endpoint {
	failed := func(err error) api.DrillEvent {
		return api.DrillEvent{End: true, Error: err.Error(), NeedsKey: errors.Is(err, drill.ErrNeedsKey)}
	}
	return []rest.Endpoint{
		rest.Stream(apiv1.RunDrill, rest.RoleAdmin, failed, d.run),
		rest.JSON(apiv1.LastDrill, rest.RoleAdmin, d.last),
	}
}

func (d *Drills) last(context.Context, api.Empty) (api.DrillResult, error) {
	if last := d.Last(); last != nil {
		return *last, nil
	}
	return api.DrillResult{}, fsapi.Errorf(fsapi.NotExist, "no drill has run yet: 'strake drill --without machine' runs one")
}

// run drills this store, then the further metadata groups, and answers with the sum.
func (d *Drills) run(ctx context.Context, req api.Drill, emit func(api.DrillEvent) error) error {
	own, err := d.Drill(ctx, req, emit)
	if err != nil {
		return err
	}
	groups, err := d.o.Groups.List(ctx)
	if err != nil {
		return err
	}
	sum := *own
	for i := range groups {
		if g := &groups[i]; g.Settled && !g.Removed {
			part, err := d.runGroup(ctx, g.Number, req, emit)
			if err != nil {
				return fsapi.Errorf(fsapi.KindOf(err), "drill of group %d: %w", g.Number, err)
			}
			sum = drill.Sum(&sum, part, fmt.Sprint("group ", g.Number))
		}
	}
	return emit(api.DrillEvent{End: true, Result: &sum})
}

// inGroup translates the names of failed or spared locations to their names in a further group.
func (d *Drills) inGroup(group uint32, names []string) []string {
	names = slices.Clone(names)
	for i, name := range names {
		if name == api.DrillMachine { // the group's leader may be another node
			names[i] = d.machine()
		} else if where, err := agent.GroupPlace(name, group); err == nil && slices.Contains(d.o.Node.Config.Backup.To, name) {
			names[i] = where
		}
	}
	return names
}

// runGroup has the leader of a further group drill its volumes.
func (d *Drills) runGroup(ctx context.Context, group uint32, req api.Drill, emit func(api.DrillEvent) error) (out *api.DrillResult, err error) {
	req.Failed, req.Spared = d.inGroup(group, req.Failed), d.inGroup(group, req.Spared)
	names := d.o.Routes.Names()
	rename := func(f *api.DrillFile) {
		f.Volume = cmp.Or(names[route.RemoteName{Group: group, Name: f.Volume}], f.Volume)
	}
	err = client.Stream(ctx, d.o.GroupClient(group), apiv1.RunDrill, req, func(e api.DrillEvent) error {
		switch {
		case e.NeedsKey:
			return drill.ErrNeedsKey
		case e.Error != "":
			return errors.New(e.Error)
		case e.End || e.Plan != nil:
			out = e.Result
			return nil
		case e.File != nil:
			rename(e.File)
		}
		return emit(e)
	})
	if err != nil || out == nil {
		return nil, cmp.Or(err, errors.New("its leader stopped before the end"))
	}
	for i := range out.Losses {
		rename(&out.Losses[i])
	}
	return out, nil
}

// Summary returns the last result without file names, which not every reader of status may see. It is
// nil before the first drill.
func (d *Drills) Summary() *api.DrillSummary {
	if last := d.Last(); last != nil {
		return &last.DrillSummary
	}
	return nil
}

// Problems reports a drill only if it could not read data that status counts as stored. A loss that
// the storage policies allow is expected.
func (d *Drills) Problems() []problem.Problem {
	f := d.Fault()
	if f == nil {
		return nil
	}
	again := drill.Command(f.DrillLoss)
	p := problem.New("drill_failed", problem.Warning, "", "a drill found less than should be stored: %s. '%s' checks again", f.Fault, again)
	return []problem.Problem{p.WithText("A drill found less than should be stored: %s", f.Fault).
		WithAdvice("'strake job start scrub deep' repairs file content, and the copies of the metadata and the keyring. Then run '%s'.", again)}
}

// Samples returns the metrics of the last drill; none before the first.
func (d *Drills) Samples() []telemetry.Sample {
	last := d.Last()
	if last == nil {
		return nil
	}
	is := map[bool]int{true: 1}
	return []telemetry.Sample{
		telemetry.Gauge("drill_timestamp_seconds", "When the last drill ended.", telemetry.UnixSeconds(last.Ended)),
		telemetry.Gauge("drill_ok", "1 if the last drill came to its end and nothing would be lost.", is[last.OK]),
		telemetry.Gauge("drill_lost_files", "Files that the failure of the last drill would lose.", last.LostFiles),
		telemetry.Gauge("drill_fault", "1 while a drill could not read what is recorded as stored.", is[d.Fault() != nil]),
	}
}
