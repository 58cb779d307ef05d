package console

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/core/apiv1"
)

// oldFiles is the released address of a member's files. Below it are the paths of WebDAV: /@NAME/ is the root of a volume
// other than the default one.
const oldFiles = Prefix + "files"

// redirectFiles redirects a directory below oldFiles to the file browser, and a file to its content.
func redirectFiles(w http.ResponseWriter, r *http.Request) {
	volume, path := "", strings.TrimPrefix(strings.TrimPrefix(r.URL.EscapedPath(), oldFiles), "/") // it stays escaped: names are bytes
	first, below, _ := strings.Cut(path, "/")
	if name, err := url.PathUnescape(first); err == nil && strings.HasPrefix(name, "@") {
		volume, path = name[1:], below
	}
	to := "/#files/" + url.PathEscape(volume) + "/" + path
	if path != "" && !strings.HasSuffix(path, "/") {
		to = apiv1.ReadFile.Root() + "/" + path + "?" + url.Values{"volume": {volume}}.Encode()
	}
	w.Header().Set("Location", to) // http.Redirect would clean the empty volume away
	w.WriteHeader(http.StatusFound)
}
