package admin

import (
	"context"
	"os"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/minio"
	"github.com/strakefs/strake/internal/core/api"
)

func (h *userAdmin) importUsers(ctx context.Context, req api.UsersImport) (api.UsersImported, error) {
	out := api.UsersImported{Items: []api.ImportedItem{}, DryRun: req.DryRun}
	im, err := minio.Read(req.Export, minio.Options{RootUser: req.RootUser, RootSecret: req.RootSecret, Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())})
	if err != nil {
		return out, err
	}
	im.DryRun, im.Replace, im.Source = req.DryRun, req.Replace, req.Source
	if err := h.retireNames(ctx, im); err != nil {
		return out, err
	}
	_, err = h.revoking(ctx, func() error {
		report, err := im.Into(ctx, h.users)
		for _, o := range report {
			out.Items = append(out.Items, api.ImportedItem{Kind: o.Kind, Name: o.Name, Result: string(o.Result), Notes: o.Notes})
			if o.Result == iam.LeftOut {
				out.LeftOut++
			}
		}
		return err
	})
	return out, err
}

// retireNames calls retireLeftovers for each user that an import may create.
func (h *userAdmin) retireNames(ctx context.Context, im *iam.Import) error {
	for i := range im.Users {
		u := &im.Users[i]
		if _, err := h.users.User(u.Name); err == nil || im.DryRun || u.Obstacle != "" {
			continue
		}
		if err := retireLeftovers(ctx, h.users, h.access, u.Name); err != nil {
			return err
		}
	}
	return nil
}
