package apiv1

import (
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// The query parameters of the routes for files. The tags doc and need go into the OpenAPI document.
type (
	VolumeQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
	}
	PutQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		Mode   string `json:"mode" doc:"Octal. Default: that of the file it replaces, or 666 less users.umask."`
	}
	PatchQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		Offset *int64 `json:"offset" unit:"bytes" doc:"Where the body goes. Default: as Content-Range says, or 0."`
		Sync   bool   `json:"sync" doc:"Durable before the answer, with all that was written to the file before."`
	}
	DeleteQuery struct {
		Volume    string `json:"volume" doc:"The default one where none is given."`
		Recursive bool   `json:"recursive" doc:"Directories with all that is in them."`
	}
	RangesQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		From   int64  `json:"from" unit:"bytes" doc:"Leaves out what is before."`
	}
	XattrQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		Name   string `json:"name" doc:"Of the extended attribute, as in user.comment." need:"true"`
	}
	ListQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		After  string `json:"after" doc:"What the page before gave as next."`
		Limit  *int   `json:"limit" doc:"Entries of the page, at most 10000. Default: 1000."`
		Xattrs bool   `json:"xattrs" doc:"With extended attributes."`
		Order  string `json:"order" doc:"name, the default, or natural: directories first, img2 before img10, without regard to case and accents. A directory of more than 200,000 names is always in the order name."`
	}
	EventsQuery struct {
		Volume string `json:"volume" doc:"Leaves out the changes of others."`
		From   string `json:"from" doc:"The id of an event: it and those after it. Last-Event-ID goes before."`
		Paths  bool   `json:"paths" doc:"Adds path and from_path, as they are when the event is sent."`

		SambaUser string `json:"samba_user" doc:"For strake samba: leaves out what the user with this id cannot see."`
	}
	ZipQuery struct {
		Volume    string `json:"volume" doc:"The default one where none is given."`
		Selection string `json:"selection" doc:"An id from POST /v1/selections: only those paths, which start at the directory."`
	}
	ThumbnailQuery struct {
		Volume string `json:"volume" doc:"The default one where none is given."`
		Size   string `json:"size" doc:"small: up to 320 pixels on the longer side, the default. screen: up to 2048."`
	}
)

// Selection names files and directories. The paths are percent-encoded as in a URL, so they need not be UTF-8.
type Selection struct {
	Volume string   `json:"volume,omitempty"`
	Paths  []string `json:"paths"`
}

// SelectionResult lists the paths of a request that failed. The changes to all others are durable.
type SelectionResult struct {
	Failed []SelectionFailure `json:"failed"`
}

// DeleteReq is a Selection to delete. Deletion, if set, is that of an earlier Deleted, which the request continues.
type DeleteReq struct {
	Volume   string   `json:"volume,omitempty"`
	Paths    []string `json:"paths"`
	Deletion string   `json:"deletion,omitempty"`
}

// Deleted is the SelectionResult of a DeleteReq. Deletion is the id of what went to the trash, if anything did.
type Deleted struct {
	Failed   []SelectionFailure `json:"failed"`
	Deletion string             `json:"deletion"`
}

// SelectionFailure is the error of one path.
type SelectionFailure struct {
	Index   int    `json:"index"` // in the request's paths, from 0
	Kind    string `json:"kind"`  // as in api.Error
	Message string `json:"message"`
}

// StoredSelection is the response of StoreSelection.
type StoredSelection struct {
	ID string `json:"id"`
}

// TransferReq copies or moves files and directories within a volume. Paths, To and Name are percent-encoded.
type TransferReq struct {
	Volume   string   `json:"volume,omitempty"`
	Paths    []string `json:"paths"`
	To       string   `json:"to"`                 // an existing directory
	Name     string   `json:"name,omitempty"`     // the new name of a single path; "": it keeps its name
	Conflict string   `json:"conflict,omitempty"` // what happens if a name is taken; "": fail
}

// QuiesceRequest is the body of Quiesce.
type QuiesceRequest struct {
	Timeout time.Duration `json:"timeout_ns,omitempty"` // 0: 2 minutes
}

// ArchiveRequest holds the arguments of ArchiveMetadata.
type ArchiveRequest struct {
	// Unless is a path that the receiver has just made. A machine that sees it can write there itself, and sends nothing.
	Unless string `json:"unless,omitempty"`
}

// UndoRequest is the body of TakeUndoSnapshot. Source is the snapshot that User restores from.
type UndoRequest struct {
	Volume string       `json:"volume"`
	User   string       `json:"user"`
	Source api.Snapshot `json:"source"`
}
