package store

import "log/slog"

// minOpenFiles is the lowest limit of descriptors that a server is meant for. Its caches take half, and each connection and
// each blob that is being written takes one.
const minOpenFiles = 1024

// WarnOfOpenFiles logs a warning if limit, the process's RLIMIT_NOFILE, is too low for a server.
func WarnOfOpenFiles(limit int, log *slog.Logger) {
	if limit < minOpenFiles {
		log.Warn("the limit of open files is too low, so calls may stall or fail under load: "+
			"raise it with 'ulimit -n', LimitNOFILE= of systemd, or --ulimit nofile= of Docker", "limit", limit, "minimum", minOpenFiles)
	}
}
