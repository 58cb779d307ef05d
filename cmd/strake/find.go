package main

import (
	"context"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type findCmd struct {
	Name     string `arg:"" help:"Part of a name. In quotes, give several parts in any order, or a pattern for the whole name with *, ? and [a-z]. Case and Unicode normal form do not matter."`
	Path     string `arg:"" optional:"" in:"volume" help:"Directory to search, with all below it (default: the root). Snapshots are in /.strake/snapshots, the trash is /.strake/trash."`
	Long     bool   `short:"l" help:"Show attributes."`
	Internal bool   `help:"Also find unfinished uploads, and the old versions in S3 buckets."`
	Volume   string `help:"Volume." short:"V"`
}

// longToken is the length from which a continuation token is sent in a POST body. Proxies limit URLs to about 8 KiB.
const longToken = 2000

func (c *findCmd) Run(g *globals) error {
	if strings.HasPrefix(c.Name, "/") {
		return fsapi.Errorf(fsapi.Invalid, "the name comes first, then the directory: %s", g.advice("strake find NAME %s --volume %s", c.Name, c.Volume))
	}
	r, ls := g.remote(c.Volume), lsCmd{Long: c.Long}
	for after := ""; ; {
		page, err := c.page(g.ctx, r, after)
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

func (c *findCmd) page(ctx context.Context, r remote, after string) (api.Found, error) {
	route := apiv1.Find
	if len(after) >= longToken && utf8.ValidString(c.Name) { // JSON cannot carry other bytes
		route = apiv1.FindByPost
	}
	req := api.Find{Volume: c.Volume, Name: c.Name, After: after, Internal: c.Internal}
	return client.InvokeAt(ctx, r.c, route, c.Path, req)
}
