package main

import (
	"fmt"
	"io"
	"strconv"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type quotaCmd struct {
	Set  quotaSetCmd  `cmd:"" help:"Set the quota of a directory, a user or a group. Limits that are not named are kept."`
	Show quotaShowCmd `cmd:"" help:"Show the quota and usage of a directory, a user or a group."`
	List quotaListCmd `cmd:"" help:"List the quotas of a volume."`
}

// quotaTarget is a directory, a user or a group in a volume.
type quotaTarget struct {
	Path   string `arg:"" optional:"" in:"volume" help:"Path in the volume."`
	User   string `help:"A user in place of a path: all files of the volume that the user owns." placeholder:"NAME|UID"`
	Group  string `help:"A group in place of a path: all files of the volume that belong to the group." placeholder:"NAME|GID"`
	Volume string `help:"Volume (default: the default one)." short:"V"`
}

func (t quotaTarget) check() error {
	named := 0
	for _, s := range []string{t.Path, t.User, t.Group} {
		if s != "" {
			named++
		}
	}
	if named != 1 {
		return fsapi.Errorf(fsapi.Invalid, "give exactly one of a path, --user and --group")
	}
	return nil
}

func (t quotaTarget) directory(g *globals) (api.Quota, error) {
	return client.Invoke(g.ctx, g.client(), apiv1.ShowQuota, api.PathReq{Volume: t.Volume, Path: t.Path})
}

type quotaSetCmd struct {
	quotaTarget
	Bytes  *sizeFlag `help:"Maximum bytes; 0: no limit." placeholder:"SIZE"`
	Inodes *int64    `help:"Maximum files and directories; 0: no limit." placeholder:"N"`
}

func (c *quotaSetCmd) Run(g *globals) error {
	if err := c.check(); err != nil {
		return err
	}
	if c.Bytes == nil && c.Inodes == nil {
		return fsapi.Errorf(fsapi.Invalid, "give a limit for %s: --bytes, --inodes or both", c.Path+c.User+c.Group)
	}
	if c.Path == "" {
		return callOwnerQuota(g, apiv1.SetOwnerQuota, api.OwnerQuotaSet{
			Volume: c.Volume, User: c.User, Group: c.Group, Bytes: (*int64)(c.Bytes), Inodes: c.Inodes,
		})
	}
	is, err := c.directory(g)
	if err != nil {
		return err
	}
	set := api.QuotaSet{Volume: c.Volume, Path: c.Path, Bytes: is.Bytes, Inodes: is.Inodes}
	if c.Bytes != nil {
		set.Bytes = int64(*c.Bytes)
	}
	if c.Inodes != nil {
		set.Inodes = *c.Inodes
	}
	return report(g, apiv1.SetQuota, set, func(w io.Writer, q api.Quota) { printQuota(w, "path", q) })
}

type quotaShowCmd struct{ quotaTarget }

func (c *quotaShowCmd) Run(g *globals) error {
	if err := c.check(); err != nil {
		return err
	}
	if c.Path == "" {
		return callOwnerQuota(g, apiv1.ShowOwnerQuota, api.OwnerQuotaReq{Volume: c.Volume, User: c.User, Group: c.Group})
	}
	q, err := c.directory(g)
	if err != nil {
		return err
	}
	return g.out.value(q, func(w io.Writer) { printQuota(w, "path", q) })
}

// stillCounting is printed below usage figures that are incomplete.
const stillCounting = "Usage is still being counted. Until that is done, these numbers are too low and quotas admit too much."

func callOwnerQuota[Req any](g *globals, route apiv1.JSON[Req, api.OwnerQuota], req Req) error {
	return report(g, route, req, func(w io.Writer, q api.OwnerQuota) {
		printQuota(w, q.Kind, asQuota(q))
		if q.Counting {
			fmt.Fprintln(w, stillCounting)
		}
	})
}

// asQuota converts a user's or group's quota for printing, with the owner's name as the path.
func asQuota(q api.OwnerQuota) api.Quota {
	name := strconv.FormatUint(uint64(q.ID), 10)
	if q.Name != "" {
		name = q.Name + " (" + name + ")"
	}
	return api.Quota{Path: name, Bytes: q.Bytes, Inodes: q.Inodes, UsedBytes: q.UsedBytes, UsedInodes: q.UsedInodes}
}

// quotaUse formats the usage of bytes and inodes. The server tracks usage only if at least one limit is set.
func quotaUse(q api.Quota) (bytes, inodes string) {
	use := func(used, bound int64, print func(int64) string) string {
		switch {
		case bound > 0:
			return print(used) + " of " + print(bound)
		case q.Bytes > 0 || q.Inodes > 0:
			return print(used) + ", no limit"
		}
		return "no limit"
	}
	return use(q.UsedBytes, q.Bytes, size), use(q.UsedInodes, q.Inodes, count)
}

func printQuota(w io.Writer, kind string, q api.Quota) {
	bytes, inodes := quotaUse(q)
	inert.Fprintf(w, "%-7s %s\nbytes   %s\ninodes  %s\n", kind, q.Path, bytes, inodes)
}

type quotaListCmd struct {
	Volume string `help:"Volume (default: the default one)." short:"V"`
}

func (c *quotaListCmd) Run(g *globals) error {
	return report(g, apiv1.ListQuotas, api.QuotasReq{Volume: c.Volume}, func(w io.Writer, all api.Quotas) {
		var t [][]any
		add := func(kind string, q api.Quota) {
			bytes, inodes := quotaUse(q)
			t = append(t, []any{kind, q.Path, bytes, inodes})
		}
		for _, q := range all.Directories {
			add("directory", q)
		}
		for _, q := range all.Owners {
			add(q.Kind, asQuota(q))
		}
		if len(t) == 0 {
			fmt.Fprintln(w, "The volume has no quotas: 'strake quota set' sets one.")
			return
		}
		rows(w, []any{"KIND", "OF", "BYTES", "INODES"}, t)
		if all.Counting {
			fmt.Fprintln(w, stillCounting)
		}
	})
}
