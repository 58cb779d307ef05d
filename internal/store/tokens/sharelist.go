package tokens

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

func (r *shareRecord) describe() api.Share {
	return api.Share{
		ID: r.ID, Volume: r.Volume, Path: r.Path, Created: r.Created, Expires: r.Expires,
		User: iam.OriginName(r.Origin), Protected: r.Password != nil, Uploads: r.Uploads,
	}
}

// isMember reports whether a grant is that of a user who does not administer.
func isMember(g *access.Grant) bool { return g.User != nil && !g.Administers() }

// Issued describes a link and the credential that created it.
type Issued struct {
	api.Share
	Issuer iam.Issuer
	// Suspended is true if the link does not work for now, as while its creator is disabled.
	Suspended bool
	origin    string
	volume    fsapi.VolumeID
}

// All returns the links that have not ended, the oldest first. It does no I/O, and so includes those whose target is gone.
func (s *Shares) All() (list []Issued) {
	for _, r := range s.all() {
		if !s.ended(r) {
			_, err := s.credential(r)
			list = append(list, Issued{r.describe(), cmp.Or(r.Issuer, iam.Issuer(r.Origin)), errors.Is(err, fsapi.Unauthorized), r.Origin, r.VolumeID})
		}
	}
	return list
}

// List returns the links that work, newest first, without their secrets. A member gets their own.
func (s *Shares) List(ctx context.Context, _ api.Empty) (api.Shares, error) {
	out := api.Shares{Shares: []api.Share{}}
	g, err := rest.PrincipalOf(ctx).Credential()
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	for _, l := range slices.Backward(s.All()) {
		if !l.Suspended && (!isMember(g) || l.origin == g.Origin) {
			volume := cmp.Or(s.o.Volumes.NameOf(l.volume), l.Volume)
			if path, err := s.PathIn(ctx, l.ID, volume); path != "" && !strings.HasPrefix(l.Path, "/"+vfs.VirtualName+"/") {
				l.Path = path
			} else {
				l.Missing = err == nil && path == "" // if the volume is unreachable, show the original path
			}
			out.Shares = append(out.Shares, l.Share)
		}
	}
	return out, nil
}

// PathIn returns the present path of a link's target, or "" if the link leads to nothing in that volume.
func (s *Shares) PathIn(ctx context.Context, id, volume string) (string, error) {
	r := s.byID(id)
	if r == nil || r.Ino != 0 && s.o.Volumes.NameOf(r.VolumeID) != volume {
		return "", nil
	}
	r, path, err := s.locate(ctx, r)
	var credential access.Credential
	if err == nil {
		credential, err = s.credential(r)
	}
	var view *access.View
	if err == nil {
		view, err = s.o.Access.Open(&access.Principal{Credential: credential}, volume)
	}
	if err == nil {
		_, err = view.Getattr(ctx, r.Ino)
	}
	if slices.Contains([]fsapi.Kind{fsapi.NotExist, fsapi.Stale, fsapi.Access, fsapi.Unauthorized}, fsapi.KindOf(err)) {
		return "", nil
	}
	if err == nil && r.Ino >= fsapi.FirstSnapshotIno { // report a target in a snapshot under its live path
		_, below, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"+vfs.VirtualName+"/snapshots/"), "/")
		path = "/" + below
	}
	return path, err
}

// Delete revokes a link. A member may revoke their own, and those into their private folder. It returns fsapi.NotExist
// for any other id.
func (s *Shares) Delete(ctx context.Context, req api.ShareID) (api.Empty, error) {
	g, err := rest.PrincipalOf(ctx).Credential()
	if err != nil {
		return api.Empty{}, err
	}
	r := s.byID(req.ID)
	if r != nil && isMember(g) && r.Origin != g.Origin {
		path, err := s.PathIn(ctx, r.ID, s.o.DefaultVolume)
		if err != nil {
			return api.Empty{}, err
		}
		if home, ok := g.User.Home(); !ok || g.User.LimitedKey() || !home.Contains(s.o.Access.Folder("", path)) {
			r = nil
		}
	}
	if r == nil {
		return api.Empty{}, fsapi.Errorf(fsapi.NotExist, "there is no link %q: 'strake link list' names them", req.ID)
	}
	return api.Empty{}, s.o.Access.Revoke(ctx, func() error {
		_, err := s.change(ctx, hasID(r.ID), nil)
		return err
	})
}

// Prune deletes the links that can never work again. A change that takes a share from its recipient must call it, or
// undoing the change would revive their links.
func (s *Shares) Prune(ctx context.Context) error {
	_, err := s.change(ctx, s.ended, nil)
	return err
}

// Reissue is like iam.Issuers.Reissue, for links. If picked matches the token or administrator that owns a
// link, the ownership passes to the new issuer too.
func (s *Shares) Reissue(ctx context.Context, picked func(iam.Issuer) bool, to iam.Issuer) error {
	origin := string(to)
	if chain, _ := s.o.Users.Issuers().Chain(to); len(chain) > 0 && chain[0].Key != "" {
		who, err := s.o.Users.Identity(chain[0].User)
		if err != nil {
			return err
		}
		origin = who.Origin()
	}
	orphaned := func(r *shareRecord) bool { return !r.Member && picked(iam.Issuer(r.Origin)) }
	_, err := s.change(ctx, func(r *shareRecord) bool { return picked(r.Issuer) || orphaned(r) }, func(r *shareRecord) {
		if r.Issuer = to; orphaned(r) {
			r.Origin = origin
		}
	})
	return err
}
