package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Metrics reads the metrics of a store. Its fields must be set before the first sample is read,
// and not change afterwards; its methods are safe for concurrent use.
type Metrics struct {
	FS       osfs.FS
	DataDir  string
	Clock    clock.Clock
	Log      *slog.Logger
	Trace    *trace.Log
	Engine   kv.Engine
	Meta     *meta.Store
	Space    *space.Budget
	Drives   *drives.Table
	Blob     *blob.Store
	Upkeep   *upkeep.Upkeep
	Budget   *local.Budget
	Volumes  *volumes.Table
	Backups  *backup.Manager
	Copies   *admin.Copies
	Risks    *admin.Risks
	Survival *Survival
	Routes   *route.Table

	GroupSurvival GroupSurvival
	Drills        func() []telemetry.Sample
	// Others returns the samples that are listed last: of notices and of the cluster.
	Others func(context.Context) []telemetry.Sample
}

// Samples returns all metrics except those of doors. It reads only memory and counters, so the cost of
// a scrape does not grow with the stored data.
func (n *Metrics) Samples() []telemetry.Sample {
	ctx := context.Background()
	list := slices.Concat(
		[]telemetry.Sample{telemetry.Gauge("build_info", "1, with the version that runs.", 1, "version", api.Version())},
		n.survivalSamples(ctx), n.groupSamples(ctx), n.Drills(), n.Drives.Samples(ctx), n.Others(ctx),
	)
	return n.appendFurther(ctx, append(list, formerSamples(list)...))
}

// groupSamples returns the metrics that exist once per metadata group.
func (n *Metrics) groupSamples(ctx context.Context) []telemetry.Sample {
	return slices.Concat(n.redundancySamples(ctx), n.copySamples(), n.scrubSamples(ctx), n.volumeSamples(ctx), n.bucketSamples(), n.cacheSamples(),
		n.blobSamples(), n.upkeepSamples(), n.metadataSamples())
}

const groupMetricsTimeout = 2 * time.Second // a group that is down must not time a scrape out

var groupMetricsRoute = apiv1.JSON[api.Empty, groupMetrics]{Route: apiv1.GroupMetrics}

type groupMetrics struct {
	Samples []telemetry.Sample `json:"samples"`
}

// Endpoint gives the leader of group 0 the samples of a further group.
func (n *Metrics) Endpoint() rest.Endpoint {
	return rest.JSON(groupMetricsRoute, rest.RoleAdmin, func(ctx context.Context, _ api.Empty) (groupMetrics, error) {
		return groupMetrics{n.groupSamples(ctx)}, nil
	}).Undocumented()
}

// appendFurther appends the samples of the further groups that respond, with the label "group". They are not
// summed, because a sum of counters would drop whenever one group changes its leader.
func (n *Metrics) appendFurther(ctx context.Context, list []telemetry.Sample) []telemetry.Sample {
	ctx, cancel := context.WithTimeout(ctx, groupMetricsTimeout)
	defer cancel()
	answers, _ := route.Gather(ctx, n.Routes, groupMetricsRoute, api.Empty{}) // group_up reports the others
	names, help := n.Routes.Names(), map[string]string{}
	for _, s := range list {
		help[s.Name] = s.Help
	}
	for _, a := range answers {
		for _, s := range a.Value.Samples {
			labels := map[string]string{"group": fmt.Sprint(a.Group)}
			maps.Copy(labels, s.Labels)
			if there, ok := labels["volume"]; ok {
				if labels["volume"] = names[route.RemoteName{Group: a.Group, Name: there}]; labels["volume"] == "" {
					continue // its unused default volume, or the target of a move
				}
			}
			help[s.Name] = cmp.Or(help[s.Name], s.Help) // another release's wording would fail the scrape
			s.Labels, s.Help = labels, help[s.Name]
			list = append(list, s)
		}
	}
	return list
}

// formerNames maps the old names of metrics to the new ones. Both are exported for one release.
var formerNames = []struct{ was, now, labels string }{
	{"object_puts_total", "bucket_requests_total", `{operation="put"}`},
	{"object_gets_total", "bucket_requests_total", `{operation="get"}`},
	{"object_heads_total", "bucket_requests_total", `{operation="head"}`},
	{"object_lists_total", "bucket_requests_total", `{operation="list"}`},
	{"object_deletes_total", "bucket_requests_total", `{operation="delete"}`},
	{"object_retries_total", "bucket_retries_total", ""},
	{"object_sent_bytes_total", "bucket_sent_bytes_total", ""},
	{"object_read_bytes_total", "bucket_received_bytes_total", ""},
	{"blob_cache_hits_total", "cache_reads_total", `{cache="memory",result="hit"}`},
	{"blob_cache_misses_total", "cache_reads_total", `{cache="memory",result="miss"}`},
	{"disk_cache_hits_total", "cache_reads_total", `{cache="disk",result="hit"}`},
	{"disk_cache_misses_total", "cache_reads_total", `{cache="disk",result="miss"}`},
	{"blob_cache_bytes", "cache_bytes", `{cache="memory"}`},
	{"disk_cache_bytes", "cache_bytes", `{cache="disk"}`},
	{"blob_bad_replicas_total", "damaged_parts_total", `{found_by="read"}`},
	{"upkeep_bad_replicas_total", "damaged_parts_total", `{found_by="scrub"}`},
	{"blob_repaired_replicas_total", "repaired_parts_total", `{found_by="read"}`},
	{"upkeep_repaired_replicas_total", "repaired_parts_total", `{found_by="scrub"}`},
	{"upkeep_jobs_running", "jobs", `{state="running"}`},
	{"upkeep_jobs_queued", "jobs", `{state="queued"}`},
	{"upkeep_jobs_paused", "jobs", `{state="paused"}`},
	{"upkeep_jobs_failed", "jobs", `{state="failed"}`},
	{"upkeep_pending_segments", "pending_segments", ""},
	{"upkeep_pending_bytes", "pending_bytes", ""},
	{"kv_disk_total_bytes", "metadata_disk_size_bytes", ""},
	{"kv_disk_available_bytes", "metadata_disk_available_bytes", ""},
	{"kv_disk_bytes", "metadata_bytes", ""},
	{"kv_refusing", "changes_refused", ""},
}

// formerSamples repeats metrics under their old names.
func formerSamples(list []telemetry.Sample) (out []telemetry.Sample) {
	by := map[string]*telemetry.Sample{}
	for i := range list {
		s := &list[i]
		by[s.Name+labelText(s.Labels)] = s
		if s.Name == "drive_size_bytes" {
			old := *s
			old.Name, old.Help = "drive_total_bytes", formerHelp(s.Name)
			out = append(out, old)
		}
	}
	for _, f := range formerNames {
		if s := by[f.now+f.labels]; s != nil {
			out = append(out, telemetry.Sample{Name: f.was, Help: formerHelp(f.now + f.labels), Gauge: s.Gauge, Value: s.Value})
		}
	}
	return out
}

func formerHelp(now string) string {
	return "Old name, until the next release: use strake_" + now + "."
}

func (n *Metrics) bucketSamples() []telemetry.Sample {
	r := n.Drives.Requests()
	const help = "Requests to buckets, by what they do: put (all that write, also parts of uploads), get, head, list, delete."
	return []telemetry.Sample{
		telemetry.Counter("bucket_requests_total", help, r.Puts, "operation", "put"),
		telemetry.Counter("bucket_requests_total", help, r.Gets, "operation", "get"),
		telemetry.Counter("bucket_requests_total", help, r.Heads, "operation", "head"),
		telemetry.Counter("bucket_requests_total", help, r.Lists, "operation", "list"),
		telemetry.Counter("bucket_requests_total", help, r.Deletes, "operation", "delete"),
		telemetry.Counter("bucket_retries_total", "Of all these, the ones that repeated one which failed.", r.Retries),
		telemetry.Counter("bucket_sent_bytes_total", "Bytes of objects sent to buckets.", r.Sent),
		telemetry.Counter("bucket_received_bytes_total", "Bytes of objects read from buckets.", r.Read),
	}
}

func (n *Metrics) cacheSamples() []telemetry.Sample {
	b, c := n.Blob.Stats(), drives.CachesOf(n.Drives.Set).Stats()
	const reads, size = "Reads that asked a cache, by what came of it. memory: chunks; disk: pages of slow drives.", "Bytes in a cache."
	return []telemetry.Sample{
		telemetry.Counter("cache_reads_total", reads, b.CacheHits, "cache", "memory", "result", "hit"),
		telemetry.Counter("cache_reads_total", reads, b.CacheMisses, "cache", "memory", "result", "miss"),
		telemetry.Counter("cache_reads_total", reads, c.Hits, "cache", "disk", "result", "hit"),
		telemetry.Counter("cache_reads_total", reads, c.Misses, "cache", "disk", "result", "miss"),
		telemetry.Gauge("cache_bytes", size, b.CacheBytes, "cache", "memory"),
		telemetry.Gauge("cache_bytes", size, c.PageBytes, "cache", "disk"),
		telemetry.Counter("disk_cache_hit_bytes_total", "Bytes of slow drives that the disk cache answered.", c.HitBytes),
		telemetry.Counter("disk_cache_filled_bytes_total", "Bytes written to the disk cache.", c.Filled),
		telemetry.Counter("disk_cache_bad_pages_total", "Pages of the disk cache that did not verify and were fetched again.", c.Bad),
		telemetry.Counter("disk_cache_failures_total", "Writes to the disk cache that failed.", c.Failures),
	}
}

func (n *Metrics) blobSamples() []telemetry.Sample {
	b := n.Blob.Stats()
	return []telemetry.Sample{
		telemetry.Counter("blob_added_bytes_total", "Plaintext bytes given to be stored.", b.BytesAdded),
		telemetry.Counter("blob_duplicate_bytes_total", "Of these, found as duplicates.", b.BytesDup),
		telemetry.Counter("blob_zero_bytes_total", "Of these, left out as holes.", b.BytesZero),
		telemetry.Counter("blob_sealed_bytes_total", "Compressed and sealed bytes of new frames.", b.BytesSealed),
		telemetry.Counter("blob_journal_bytes_total", "Of these, to the journal.", b.BytesJournal),
		telemetry.Counter("blob_segments_total", "Segments made durable.", b.Segments),
		telemetry.Counter("blob_segment_bytes_total", "Bytes written to drives as segments, replicas counted each.", b.SegmentBytes),
		telemetry.Counter("blob_read_bytes_total", "Sealed bytes read from drives and the journal.", b.BytesRead),
		telemetry.Counter("blob_served_bytes_total", "Plaintext bytes given to readers.", b.BytesServed),
		telemetry.Gauge("dirty_bytes", "Written bytes not yet stored.", n.Budget.Used()),
	}
}

func (n *Metrics) upkeepSamples() []telemetry.Sample {
	u, states := n.Upkeep.Progress(), n.jobStates()
	list := []telemetry.Sample{
		telemetry.Counter("upkeep_packed_frames_total", "Journal frames moved into segments.", u.FramesPacked),
		telemetry.Counter("upkeep_compacted_segments_total", "Segments whose live frames were moved.", u.Compacted),
		telemetry.Counter("upkeep_defrag_written_bytes_total", "Bytes of files that defragmentation wrote again.", u.Defragged),
		telemetry.Counter("upkeep_defrag_released_bytes_total", "Overwritten, trimmed or truncated bytes that it released, before compression.", u.DefragDead),
		telemetry.Counter("upkeep_defrag_merged_extents_total", "Extents that it saved.", u.DefragExtents),
		telemetry.Counter("upkeep_deleted_segments_total", "Segments deleted.", u.Deleted),
		telemetry.Counter("upkeep_freed_bytes_total", "Bytes that deleted segments gave back.", u.BytesFreed),
		telemetry.Counter("upkeep_scrubbed_bytes_total", "Bytes that scrubs verified.", u.BytesScrubbed),
		telemetry.Counter("upkeep_copied_parts_total", "Replicas and shards written because they were owed or had to move.", u.PartsCopied),
		telemetry.Counter("upkeep_copied_bytes_total", "Bytes of these.", u.BytesCopied),
		telemetry.Counter("upkeep_orphans_total", "Replicas and shards deleted that no record knew.", u.Orphans),
		telemetry.Counter("upkeep_adopted_total", "Replicas and shards found on drives and put on record, since they were owed.", u.Adopted),
		telemetry.Counter("upkeep_doubts_total", "Segments and blobs that upkeep skipped because they may still be needed.", u.Skipped),
		telemetry.Counter("upkeep_evicted_copies_total", "Copies taken from their tier while a colder one stays.", u.Evicted),
		telemetry.Counter("upkeep_evicted_bytes_total", "Bytes of their segments.", u.BytesEvicted),
		telemetry.Counter("upkeep_promoted_segments_total", "Segments written to a hotter tier again.", u.Promoted),
		telemetry.Counter("upkeep_promoted_bytes_total", "Bytes of these.", u.BytesPromoted),
	}
	for _, s := range []job.State{job.Running, job.Queued, job.Paused, job.Failed} {
		list = append(list, telemetry.Gauge("jobs", "Background jobs, by state. failed: among those remembered.", states[s], "state", s.String()))
	}
	return list
}

// copySamples returns the metrics of copies that are still to be written.
func (n *Metrics) copySamples() []telemetry.Sample {
	backlog := n.Upkeep.Backlog()
	list := []telemetry.Sample{
		telemetry.Gauge("pending_segments", "Segments whose copies are not those they should have.", backlog.Segments),
		telemetry.Gauge("pending_bytes", "Bytes of these segments.", backlog.Bytes),
		telemetry.Gauge("pending_failing_segments", "Of these, the ones whose last attempt failed.", backlog.Failing),
		telemetry.Gauge("pending_paths",
			"Files and directories that came under another policy and whose data is not among these segments yet; at most 10,000.",
			backlog.PendingPaths),
	}
	age := 0.0
	if !backlog.Oldest.IsZero() {
		age = n.Clock.Now().Sub(backlog.Oldest).Truncate(1e9).Seconds()
		list = append(list, telemetry.Gauge("pending_oldest_timestamp_seconds",
			"Since when the oldest copy is to be written. Absent: none is.", telemetry.UnixSeconds(backlog.Oldest)))
	}
	return append(list, telemetry.Gauge("pending_oldest_seconds", formerHelp("pending_oldest_timestamp_seconds"), age))
}

// scrubSamples count damaged and repaired replicas and shards.
func (n *Metrics) scrubSamples(ctx context.Context) []telemetry.Sample {
	b, u := n.Blob.Stats(), n.Upkeep.Progress()
	const found, repaired = "Replicas and shards found missing or damaged, by what found them: read or scrub.", "Of these, the ones rewritten from good ones."
	const tasks = "Copies, rebuilds and checks that the leader gave to nodes, by result: done, or failed and then made by the leader."
	list := []telemetry.Sample{
		telemetry.Counter("upkeep_tasks_total", tasks, b.Tasks, "result", "done"),
		telemetry.Counter("upkeep_tasks_total", tasks, b.TasksFailed, "result", "failed"),
		telemetry.Counter("damaged_parts_total", found, b.BadReplicas, "found_by", "read"),
		telemetry.Counter("damaged_parts_total", found, u.Bad, "found_by", "scrub"),
		telemetry.Counter("repaired_parts_total", repaired, b.Repaired, "found_by", "read"),
		telemetry.Counter("repaired_parts_total", repaired, u.Repaired, "found_by", "scrub"),
	}
	if damaged, err := n.Upkeep.Damage().Segments(ctx); err == nil {
		list = append(list, telemetry.Gauge("unrepaired_parts",
			"Replicas and shards known to be missing or damaged now, which could not be repaired yet.", countDamagedParts(damaged)))
	}
	scrubs, _ := n.Upkeep.LastScrubs(ctx)
	for _, s := range scrubs {
		list = append(list, telemetry.Gauge("scrub_last_end_timestamp_seconds",
			"When all drives were last checked. shallow: everything is there; deep: every byte is right.",
			float64(s.Ended)/1000, "kind", s.Kind))
	}
	return list
}

func (n *Metrics) metadataSamples() []telemetry.Sample {
	ctx := context.Background()
	e := n.Engine.Stats()
	journal, _ := n.Meta.JournalBytes(ctx)
	snapshots, _ := snapshotUse(ctx, n.Volumes)
	refused := 0
	if e.Failure != nil || n.Space.MetaFull() != nil {
		refused = 1
	}
	list := []telemetry.Sample{
		telemetry.Gauge("changes_refused", "1 while nothing can be written: the metadata cannot be stored, or another server has taken over.", refused),
		telemetry.Counter("kv_commits_total", "Metadata transactions committed.", e.Commits),
		telemetry.Counter("kv_conflicts_total", "Metadata transactions that had to run again.", e.Conflicts),
		telemetry.Counter("kv_syncs_total", "Flushes of the metadata log.", e.Syncs),
		telemetry.Counter("kv_log_failures_total", "Times the metadata log failed.", e.LogFailures),
		telemetry.Gauge("metadata_bytes", "Metadata on disk.", e.DiskBytes),
		telemetry.Gauge("kv_last_seq", "Newest batch.", int64(n.Engine.LastSeq())),
		telemetry.Gauge("kv_durable_seq", "Newest durable batch.", int64(n.Engine.DurableSeq())),
		telemetry.Gauge("checkpoint_seq", "Newest batch on every drive.", int64(n.Backups.Seq())),
		telemetry.Gauge("journal_bytes", "Stored bytes not yet packed into segments.", journal),
		telemetry.Gauge("trash_bytes", "Bytes of deleted files that can be restored.", n.Volumes.Trash.Cached().Bytes),
		telemetry.Gauge("snapshot_held_bytes", "Bytes that only snapshots have.", snapshots.Bytes),
	}
	if room, err := n.FS.StatFS(n.DataDir); err == nil {
		list = append(list,
			telemetry.Gauge("metadata_disk_size_bytes", "Size of the file system that the metadata is on.", room.Total),
			telemetry.Gauge("metadata_disk_available_bytes", "Bytes that may be written there.", room.Avail))
	}
	return append(list, n.Backups.Samples()...)
}

// volumeSamples report the usage, quotas and free space of each volume.
func (n *Metrics) volumeSamples(ctx context.Context) (list []telemetry.Sample) {
	for _, r := range volumeSpaces(ctx, n.Drives, n.Volumes) {
		var use fsapi.Usage
		if err := n.Meta.View(ctx, r.v.ID, func(tx *meta.Tx) (err error) {
			use, err = tx.Usage(fsapi.RootIno)
			return err
		}); err != nil {
			continue // it is being deleted
		}
		name := r.v.Name()
		list = append(list,
			telemetry.Gauge("volume_used_bytes", "Bytes of a volume's files, as they are read.", use.Bytes, "volume", name),
			telemetry.Gauge("volume_inodes", "Files, directories and links of a volume.", use.Inodes, "volume", name))
		list = append(list, quotaSamples(ctx, r.v)...)
		if r.err == nil && r.free.AllCopies < drives.UnknownCapacity {
			list = append(list, telemetry.Gauge("volume_available_bytes",
				"Bytes that drives have room for with all copies that the volume's policy asks for. Volumes share drives: "+
					"do not add them up.", r.free.AllCopies, "volume", name))
		}
	}
	return list
}

// statsText is the content of .strake/metrics: one sample a line.
func (n *Metrics) statsText() []byte {
	var b strings.Builder
	for _, s := range n.Samples() {
		fmt.Fprintf(&b, "%s%s %s\n", s.Name, labelText(s.Labels), strconv.FormatFloat(s.Value, 'f', -1, 64))
	}
	return []byte(b.String())
}

// labelText is labels as in Prometheus' text format.
func labelText(labels map[string]string) string {
	var list []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		list = append(list, fmt.Sprintf("%s=%q", k, labels[k]))
	}
	if len(list) == 0 {
		return ""
	}
	return "{" + strings.Join(list, ",") + "}"
}

// Files returns the files metrics and accesslog of a volume's .strake directory. It may be called
// before the fields are set.
func (n *Metrics) Files() []local.VirtualFile {
	return []local.VirtualFile{
		{Name: "metrics", Content: func(context.Context) ([]byte, error) { return n.statsText(), nil }},
		{Name: "accesslog", Mode: 0o400, Stream: func(context.Context) (local.Stream, error) { return volumes.NewLogReader(n.Trace), nil }},
	}
}

// quotaSamples are the limits and the use of a volume's quotas. Directories are identified by inode
// number: a path would give a user's names to whoever reads metrics.
func quotaSamples(ctx context.Context, v *volumes.Volume) (list []telemetry.Sample) {
	all, err := v.Local.Quotas(ctx)
	if err != nil {
		return nil // it is being deleted
	}
	add := func(kind string, id uint64, q local.Quota, u fsapi.Usage) {
		labels := []string{"volume", v.Name(), "kind", kind, "id", strconv.FormatUint(id, 10)}
		list = append(list,
			telemetry.Gauge("quota_used_bytes",
				"Bytes that count to a quota. kind: directory, user or group; id: its inode number, uid or gid.", u.Bytes, labels...),
			telemetry.Gauge("quota_used_inodes", "Files, directories and links that count to a quota.", u.Inodes, labels...))
		if q.Bytes > 0 {
			list = append(list, telemetry.Gauge("quota_limit_bytes", "Bytes that a quota allows. Absent: any number.", q.Bytes, labels...))
		}
		if q.Inodes > 0 {
			list = append(list, telemetry.Gauge("quota_limit_inodes",
				"Files, directories and links that a quota allows. Absent: any number.", q.Inodes, labels...))
		}
	}
	for _, q := range all.Dirs {
		add("directory", uint64(q.Dir), q.Quota, q.Used)
	}
	for _, q := range all.Owners {
		add(q.Owner.Kind(), uint64(q.Owner.ID), q.Quota, q.Used)
	}
	return list
}

// snapshotUse sums the data that only snapshots hold.
func snapshotUse(ctx context.Context, table *volumes.Table) (sum api.Kept, err error) {
	for _, v := range table.All() {
		list, err := v.Local.Snapshots(ctx)
		if err != nil {
			return sum, err
		}
		for i := range list {
			sum.Count++
			sum.Bytes += list[i].Held
		}
	}
	return sum, nil
}
