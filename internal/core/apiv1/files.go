package apiv1

import "github.com/strakefs/strake/internal/core/api"

// Files and directories.
var (
	ReadFile = HTTP[VolumeQuery, api.Empty]{get("/v1/files/{path...}", "Read a file, or parts of it. HEAD likewise.")}
	PutFile  = HTTP[PutQuery, api.Meta]{put("/v1/files/{path...}",
		"Write a file whole; it is replaced at once when all of the body has arrived and is durable. Missing directories are "+
			"made. With Content-Range only that part of it, which must begin where the file has bytes or ends. Strake-Mtime is the "+
			"time of its last change in RFC 3339, or as SECONDS.NANOSECONDS since 1970 (nine digits after the point).")}
	PatchFile = HTTP[PatchQuery, api.Meta]{patch("/v1/files/{path...}",
		"Write the body into an existing file, which then may have gaps. With a condition, all of the body is written or nothing.")}
	DeleteFile = HTTP[DeleteQuery, api.Empty]{del("/v1/files/{path...}",
		"Remove a file, symlink or empty directory (to the trash where the policy keeps one).")}
	StatFile = HTTP[VolumeQuery, api.Meta]{get("/v1/meta/{path...}",
		"What stat(2) says, with extended attributes, and of a file the tiers it can be read from.")}
	FileRights = HTTP[VolumeQuery, api.Rights]{get("/v1/rights/{path...}",
		"What the caller may do with a file, or with the things in a directory.")}
	FileSpace = HTTP[VolumeQuery, api.Space]{get("/v1/space/{path...}",
		"The space at a path, as df shows it: that of the nearest directory with a quota, or else of the volume.")}
	FileRanges = HTTP[RangesQuery, api.Ranges]{get("/v1/ranges/{path...}", "Where a file holds data, and where holes.")}
	SetXattr   = HTTP[XattrQuery, api.Empty]{put("/v1/xattr/{path...}",
		"Set an extended attribute to the body; ACLs are in the kernel's binary form. A symlink at the end is not followed.")}
	RemoveXattr = HTTP[XattrQuery, api.Empty]{del("/v1/xattr/{path...}", "Remove an extended attribute.")}
	ListDir     = HTTP[ListQuery, api.Listing]{get("/v1/ls/{path...}",
		"A page of a directory in order of name. With Prefer: return=minimal, entries have only their name, type, size, mtime and "+
			"target.")}
	ZipDir = HTTP[ZipQuery, api.Empty]{get("/v1/archive/{path...}",
		"A directory with all in it as a zip file, but for symlinks and special files.")}
	Thumbnail = HTTP[ThumbnailQuery, api.Empty]{get("/v1/thumbnail/{path...}",
		"A smaller copy of a JPEG, PNG, GIF, WebP, BMP, TIFF, HEIC or AVIF picture, or a frame of a video. 422 says why the file "+
			"has none.")}
	Find = HTTP[api.Find, api.Found]{get("/v1/find/{path...}",
		"A page of the names below a directory that match. It may be empty and still have a next.")}
	FindByPost = HTTP[api.Find, api.Found]{post("/v1/find/{path...}",
		"The same as GET, for deep trees, where after can be too long for a URL.")}
	Events = HTTP[EventsQuery, api.Event]{get("/v1/events",
		"The feed of changes as server-sent events, whose data this is in JSON. 404 says that what was asked for is no longer retained.")}
)

// Changes to several files in one request.
var (
	Batch = JSON[api.Batch, api.BatchResult]{post("/v1/batch",
		"Several operations in one transaction: all happen, in order, or none.")}
	CopyFiles = JSON[TransferReq, SelectionResult]{post("/v1/copy",
		"Copy files and directories into a directory. Paths are percent-encoded, and each succeeds or fails by itself. If a name "+
			"is taken, conflict decides: fail (the default), keep_both, or replace, which merges directories.")}
	MoveFiles = JSON[TransferReq, SelectionResult]{post("/v1/move",
		"Move files and directories into a directory. Paths are percent-encoded, and each succeeds or fails by itself. If a name "+
			"is taken, conflict decides: fail (the default), keep_both, or replace, which merges directories.")}
	DeleteFiles = JSON[DeleteReq, Deleted]{post("/v1/delete",
		"Remove files, and directories with their content. Paths are percent-encoded, and each succeeds or fails by itself. They "+
			"are one entry of the trash, whose id is deletion; pass that to a further request to add to the entry.")}
	StoreSelection = JSON[Selection, StoredSelection]{post("/v1/selections",
		"Store percent-encoded paths for a GET /v1/archive that follows at once.")}
)

// Earlier versions of files, and the trash.
var (
	ListVersions = JSON[api.PathReq, api.FileVersions]{get("/v1/versions",
		"The earlier versions of a file, from snapshots and from S3's versioning, or the earlier states of a folder. The newest "+
			"comes first.")}
	ReadVersion = HTTP[api.FileVersionReq, api.Empty]{get("/v1/versions/content",
		"Read an earlier version of a file, or parts of it.")}
	RestoreVersion = JSON[api.FileVersionReq, api.FileVersionRestored]{post("/v1/versions/restore",
		"Restore an earlier version as a copy beside the file, with its date in the name.")}
	RestoreFolder = Stream[api.FileVersionReq, api.CopyEvent]{post("/v1/versions/restore-folder",
		"Restore a folder in place, as far as the caller's rights go. A snapshot for the undo is taken first.")}
	ListTrash = JSON[api.TrashList, api.Trash]{get("/v1/admin/trash",
		"List the trash: file by file, oldest first; by deleted tree (thrown); or by deletion and in pages (deletions). A member "+
			"gets what they may restore, by tree or deletion.")}
	RestoreTrash = JSON[api.TrashRestore, api.TrashRestored]{post("/v1/admin/trash/restore",
		"Bring back a deleted file, a directory with all in it, or the entries ids. The reply names what had left the trash.")}
	PurgeTrash = JSON[api.TrashPurge, api.Count]{post("/v1/admin/trash/purge",
		"Remove exactly the entries ids permanently. A member removes those of their private folder.")}
	EmptyTrash = JSON[api.TrashEmpty, api.Count]{post("/v1/admin/trash/empty",
		"Remove deleted files permanently. A member removes those of their private folder.")}
)

// Storage policy, placement and retention of a path.
var (
	ShowPolicy = JSON[api.PathReq, api.Policy]{get("/v1/admin/policy", "A path's own and effective storage policy.")}
	SetPolicy  = JSON[api.PolicySet, api.Policy]{post("/v1/admin/policy",
		"Change the keys of a path's policy that are named; KEY=inherit takes one away, an empty text all.")}
	ShowProtection = JSON[api.ProtectionReq, api.Protection]{get("/v1/admin/protection",
		"The copies that a path can have on the present drives, with their cost and what they survive.")}
	PlanMirror = JSON[api.MirrorReq, api.Mirror]{get("/v1/admin/mirror",
		"The copies that a volume would have with one more on a tier.")}
	AddMirror = JSON[api.MirrorReq, api.Mirror]{post("/v1/admin/mirror",
		"Give a volume's files one more copy on a tier, and keep all that they have.")}
	ShowRetention = JSON[api.PathReq, api.Retention]{get("/v1/admin/retention", "A file's retention and legal hold.")}
	SetRetention  = JSON[api.RetentionSet, api.Retention]{post("/v1/admin/retention", "Put a file under retention, or change it.")}
	DiskUsage     = JSON[api.DuReq, api.Du]{get("/v1/admin/du", "What a subtree holds. A member gets what they may list.")}
	PathInfo      = JSON[api.PathReq, api.Info]{get("/v1/admin/info", "Describe a path.")}
	Explain       = JSON[api.PathReq, api.Explain]{get("/v1/admin/explain", "Where every byte of a file lies.")}
	Evict         = JSON[api.Evict, api.EvictReport]{post("/v1/admin/evict",
		"Take evictable copies from a tier, of a path or all; without either, drop cached bytes from memory.")}
	Warmup = Stream[api.Warmup, api.WarmupEvent]{post("/v1/admin/warmup",
		"Bring everything below a path to its hottest tier or the disk cache.")}
)
