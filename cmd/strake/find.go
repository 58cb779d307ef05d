package main

import (
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type findCmd struct {
	Name     string `arg:"" help:"A part of a name, or a quoted pattern for the whole name with *, ? and [a-z]. Case and Unicode normal form do not matter."`
	Path     string `arg:"" optional:"" in:"volume" help:"Directory to search, with all below it (default: the root). Snapshots are in /.strake/snapshots, the trash is /.strake/trash."`
	Long     bool   `short:"l" help:"Show attributes."`
	Internal bool   `help:"Also find unfinished uploads, and the old versions in S3 buckets."`
	Volume   string `help:"Volume." short:"V"`
}

// longToken is the length from which the token between pages goes in the body. Proxies limit URLs to about 8 KiB.
const longToken = 2000

func (c *findCmd) Run(g *globals) error {
	if strings.HasPrefix(c.Name, "/") {
		return fsapi.Errorf(fsapi.Invalid, "the name comes first, then the directory: strake find NAME %s", c.Name)
	}
	r, ls := g.remote(c.Volume), lsCmd{Long: c.Long}
	for after := ""; ; {
		q := url.Values{"name": {c.Name}, "internal": {strconv.FormatBool(c.Internal)}}
		method, body := http.MethodPost, io.Reader(strings.NewReader(after))
		if len(after) < longToken {
			method, body = http.MethodGet, nil
			q.Set("after", after)
		}
		page, err := decode[api.Found](r.do(g.ctx, method, "/v1/find", c.Path, q, body)) //nolint:bodyclose // decode closes it
		if err != nil {
			return err
		}
		for _, m := range page.Entries {
			if !g.JSON {
				m.Name, m.RawName = m.Path, m.RawPath
			}
			if err := ls.show(g, m); err != nil {
				return err
			}
		}
		if after = page.Next; after == "" {
			return nil
		}
	}
}
