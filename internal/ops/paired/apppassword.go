package paired

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"net/url"
	"strings"

	qr "github.com/piglig/go-qr"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
)

// createAppPassword creates a password for one WebDAV client. Storing the key is the last step, so that a
// failure leaves none behind.
func (a *API) createAppPassword(ctx context.Context, req api.AppPasswordCreate) (api.AppPassword, error) {
	user, err := a.owner(ctx, req.User)
	if err == nil {
		err = checkName(req.Name)
	}
	if err != nil {
		return api.AppPassword{}, err
	}
	at, warning, err := preferredURL("WebDAV", a.o.WebDAV())
	if err != nil {
		return api.AppPassword{}, err
	}
	at.Path = "/"
	out := api.AppPassword{Address: at.String(), Password: pairing.NewPassword(), Warning: warning}
	at.User = url.UserPassword(user, out.Password)
	if out.QR, err = qrCode(at.String()); err == nil {
		err = a.offerAuthority(ctx, &out)
	}
	if err != nil {
		return api.AppPassword{}, err
	}
	k := iam.AccessKey{User: user, Secret: out.Password, Note: req.Name, Device: api.DeviceApp, Issuer: rest.IssuerOf(ctx)}
	if !req.AllRights {
		k.Policy = iam.FilesOnly()
	}
	if k, err = a.add(ctx, k); err != nil {
		return api.AppPassword{}, err
	}
	out.Device = describe(&k)
	return out, nil
}

// offerAuthority adds the store's own certificate authority, if the WebDAV door uses it.
func (a *API) offerAuthority(ctx context.Context, out *api.AppPassword) error {
	c, urls := a.o.Config(), a.o.REST()
	if c.TLS.Mode != "own" || c.WebDAV.TLSCert != "" || len(urls) == 0 {
		return nil
	}
	text, _, err := a.o.Trust(ctx, "webdav")
	block, _ := pem.Decode(text)
	if block == nil {
		return err
	}
	sum := sha256.Sum256(block.Bytes)
	out.Authority, out.Fingerprint = urls[0]+apiv1.CACertificate.Path, strings.ReplaceAll(fmt.Sprintf("% X", sum[:]), " ", ":")
	out.AuthorityQR, err = qrCode(out.Authority)
	return err
}

func qrCode(text string) (api.QRCode, error) {
	code, err := qr.EncodeText(text, qr.Low)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "make a QR code")
	}
	rows := make(api.QRCode, code.Size())
	for y := range rows {
		row := []byte(strings.Repeat("0", len(rows)))
		for x := range row {
			if code.Module(x, y) {
				row[x] = '1'
			}
		}
		rows[y] = string(row)
	}
	return rows, nil
}
