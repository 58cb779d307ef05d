package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type userImportCmd struct {
	File           string `arg:"" help:"Zip file of 'mc admin cluster iam export'." type:"path"`
	DryRun         bool   `help:"Only report what would be done."`
	Replace        bool   `help:"Update what an earlier import made, where it differs. Strake's own users and groups are never replaced."`
	RootUser       string `help:"Name of MinIO's root user, which the export lacks. The user gets the policy readwrite, and keeps their service accounts." placeholder:"NAME"`
	RootSecretFile string `help:"File with the root user's password, to keep that access key, too." type:"path" placeholder:"FILE"`

	source string // api.UsersImport.Source; strake migrate sets it
}

func (c *userImportCmd) Run(g *globals) error {
	n, err := c.run(g)
	if err == nil && n > 0 {
		err = fsapi.Errorf(fsapi.IO, "%s could not be imported: see the report", number(int64(n), "item"))
	}
	return err
}

// maxExport is the largest export that fits into a request, in bytes.
const maxExport = 11 << 20

// run prints the report, and returns how many items were left out.
func (c *userImportCmd) run(g *globals) (int, error) {
	req := api.UsersImport{DryRun: c.DryRun, Replace: c.Replace, RootUser: c.RootUser, Source: c.source}
	f, err := os.Open(c.File)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	if req.Export, err = io.ReadAll(io.LimitReader(f, maxExport+1)); err != nil {
		return 0, err
	}
	if len(req.Export) > maxExport {
		return 0, fsapi.Errorf(fsapi.Invalid, "%s has more than %s, the limit for a file of 'mc admin cluster iam export'", c.File, size(maxExport))
	}
	if c.RootSecretFile != "" {
		if req.RootSecret, err = readPassword(c.RootSecretFile, "", ""); err != nil {
			return 0, err
		}
	}
	out, err := client.Invoke(g.ctx, g.client(), apiv1.ImportUsers, req)
	// A server before 0.14.0 refuses the field. It only reports changes at the source, and does not apply them.
	if errors.Is(err, fsapi.Invalid) && strings.Contains(err.Error(), `"source"`) {
		req.Source = ""
		out, err = client.Invoke(g.ctx, g.client(), apiv1.ImportUsers, req)
	}
	if err != nil {
		return 0, err
	}
	return out.LeftOut, g.out.value(out, func(w io.Writer) { printImported(w, &out) })
}

func printImported(w io.Writer, r *api.UsersImported) {
	var results []string
	counts := map[string]int{}
	for _, item := range r.Items {
		if counts[item.Result]++; counts[item.Result] == 1 {
			results = append(results, item.Result)
		}
		fmt.Fprintf(w, "%-10s %-7s %s\n", item.Result, item.Kind, printable(item.Name))
		for _, note := range item.Notes {
			fmt.Fprintf(w, "%21s%s\n", "", printable(note))
		}
	}
	for i, result := range results {
		results[i] = fmt.Sprintf("%d %s", counts[result], result)
	}
	if len(results) == 0 {
		results = []string{"none"}
	}
	fmt.Fprintf(w, "users, groups, keys and policies: %s\n", strings.Join(results, ", "))
	if r.DryRun {
		fmt.Fprintln(w, "This was a dry run: nothing was changed.")
	}
}
