package transfer

import (
	"cmp"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Names decides which names of one directory of a volume can be copied to this machine. A volume compares bytes.
// Windows and macOS do not, so one file would silently replace another. The zero value is ready. Not for concurrent use.
type Names struct {
	goos      string            // "": this system
	foldsCase bool              // the file system ignores case, as exFAT does
	remote    bool              // the destination is a volume, which accepts every name
	seen      map[string]string // by folded name
}

// Admit returns fsapi.NotSupported if the system cannot store name, or if name collides with one admitted
// earlier.
func (n *Names) Admit(name string) error {
	goos := cmp.Or(n.goos, runtime.GOOS)
	if n.remote || goos != "windows" && goos != "darwin" && !n.foldsCase {
		return nil
	}
	folded := strings.ToUpper(name)
	switch goos {
	case "windows": // it takes \ for a path, : for a stream and CON for a device, and drops a last dot or space
		if !filepath.IsLocal(name) || strings.ContainsAny(name, `\:*?"<>|`) || strings.TrimRight(name, ". ") != name {
			return fsapi.Errorf(fsapi.NotSupported, "Windows has no names such as %q: rename it in the volume", name)
		}
	case "darwin":
		folded = norm.NFD.String(folded)
	}
	if first, ok := n.seen[folded]; ok {
		return fsapi.Errorf(fsapi.NotSupported, "the destination takes %q for the same name as %q: rename one in the volume", name, first)
	}
	if n.seen == nil {
		n.seen = map[string]string{}
	}
	n.seen[folded] = name
	return nil
}
