package admin

import (
	"bytes"
	"context"
	"errors"
	"image/png"

	"github.com/pquerna/otp/totp"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
)

// qrPixels is the width and height of the QR code.
const qrPixels = 400

// factorAdmin lets users manage their TOTP second factor, and lets the server's operator reset it.
type factorAdmin struct {
	users  *iam.Table
	access *access.Checker
}

func (h factorAdmin) endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.BeginSecondFactor, admin, h.begin).AllowUsers(),
		rest.JSON(apiv1.EnableSecondFactor, admin, h.enable).AllowUsers(),
		rest.JSON(apiv1.ReplaceRecoveryCodes, admin, h.replaceCodes).AllowUsers(),
		rest.JSON(apiv1.RemoveSecondFactor, admin, h.remove).AllowUsers(),
		rest.JSON(apiv1.ResetSecondFactor, admin, h.reset),
	}
}

// requireSecondFactor fails if the user has a second factor but authenticated without it, as with an access key
// or app password.
func requireSecondFactor(who *iam.Identity) error {
	if who != nil && who.LacksSecondFactor() {
		return fsapi.Errorf(fsapi.Access, "%s has a second factor: sign in to the console with the password and a code", who.Name)
	}
	return nil
}

// owner returns the caller's name if they may manage their second factor.
func (h factorAdmin) owner(ctx context.Context) (string, error) {
	who := rest.UserOf(ctx)
	if who == nil || !h.users.HasPassword(who.Name) {
		return "", fsapi.Errorf(fsapi.Access, "a second factor goes with a password: sign in to the console with yours")
	}
	return who.Name, requireSecondFactor(who)
}

// confirmedOwner is like owner, but also verifies the caller's password.
func (h factorAdmin) confirmedOwner(ctx context.Context, password string) (string, error) {
	name, err := h.owner(ctx)
	if err != nil {
		return "", err
	}
	return name, fsapi.InField("password", wrongPassword(h.users.VerifyPassword(ctx, name, password, clientAddress(ctx))))
}

// wrongPassword turns a failed password confirmation into fsapi.Access, since the caller is still signed in.
func wrongPassword(err error) error {
	if errors.Is(err, fsapi.Unauthorized) {
		return fsapi.Errorf(fsapi.Access, "this is not the present password")
	}
	return err
}

func clientAddress(ctx context.Context) (from string) {
	audit.Note(ctx, func(e *audit.Event) { from = e.Address })
	return from
}

func (h factorAdmin) begin(ctx context.Context, req api.SecondFactorBegin) (out api.SecondFactorOffer, err error) {
	name, err := h.owner(ctx)
	if err != nil {
		return out, err
	}
	if len(req.Server) > 253 {
		return out, fsapi.InField("server", fsapi.Errorf(fsapi.Invalid, "the name of a server has at most 253 bytes"))
	}
	if req.Server != "" {
		name += "@" + req.Server
	}
	key, err := totp.Generate(totp.GenerateOpts{Issuer: "Strake", AccountName: name})
	if err != nil {
		return out, fsapi.Wrap(fsapi.Other, err, "draw a secret")
	}
	var picture bytes.Buffer
	image, err := key.Image(qrPixels, qrPixels)
	if err == nil {
		err = png.Encode(&picture, image)
	}
	if err != nil {
		return out, fsapi.Wrap(fsapi.Other, err, "make a QR code")
	}
	return api.SecondFactorOffer{Secret: key.Secret(), URI: key.URL(), QR: picture.Bytes()}, nil
}

func (h factorAdmin) enable(ctx context.Context, req api.SecondFactorEnable) (out api.RecoveryCodes, err error) {
	name, err := h.confirmedOwner(ctx, req.Password)
	if err != nil {
		return out, err
	}
	err = h.access.Revoke(ctx, func() (err error) {
		out.Codes, err = iam.SecondFactorsOf(h.users).Enable(ctx, name, req.Password, req.Secret, req.Code, clientAddress(ctx))
		return err
	})
	if out.Codes != nil { // the factor is enabled, so deliver the codes even if waiting for older requests failed
		return out, nil
	}
	return out, err
}

func (h factorAdmin) replaceCodes(ctx context.Context, req api.SecondFactorChange) (out api.RecoveryCodes, err error) {
	name, err := h.confirmedOwner(ctx, req.Password)
	if err == nil {
		out.Codes, err = iam.SecondFactorsOf(h.users).ReplaceRecoveryCodes(ctx, name)
	}
	return out, err
}

func (h factorAdmin) remove(ctx context.Context, req api.SecondFactorChange) (api.Empty, error) {
	name, err := h.confirmedOwner(ctx, req.Password)
	if err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, h.access.Revoke(ctx, func() error { return iam.SecondFactorsOf(h.users).Remove(ctx, name) })
}

// reset removes a user's second factor. It works only on the local socket, so that no stolen credential, not even
// an administrator's, can bypass the factor.
func (h factorAdmin) reset(ctx context.Context, req api.Named) (api.Empty, error) {
	if !rest.OnSocket(ctx) {
		return api.Empty{}, fsapi.Errorf(fsapi.Access, "a second factor is reset on the server's own machine only: run the command there, without --server")
	}
	return api.Empty{}, h.access.Revoke(ctx, func() error { return iam.SecondFactorsOf(h.users).Remove(ctx, h.users.ResolveName(req.Name)) })
}
