package azure

import (
	"context"
	"crypto/md5" // detects corruption in transit
	"encoding/base64"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// upload stages blocks and then commits their list. Azure has no request to begin or abort that: it discards
// uncommitted blocks at the next write of the blob, or after a week.
type upload struct {
	b    *bucket
	key  string
	opts provider.PutOptions
}

// Begin implements provider.API.
func (b *bucket) Begin(_ context.Context, key string, o provider.PutOptions) (provider.Upload, error) {
	// Azure would refuse a wrong tier only at the end.
	if !slices.Contains([]string{"", "hot", "cool", "cold", "archive", "premium", "smart"}, strings.ToLower(o.Class)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "there is no such access tier: give Hot, Cool or Cold")
	}
	return &upload{b: b, key: key, opts: o}, nil
}

// id returns the ID of block n. A blob's IDs must have equal length, and the mark keeps those of concurrent
// uploads apart.
func (u *upload) id(n int) string {
	return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s-%06d", u.opts.Mark, n))
}

// Part implements provider.Upload.
func (u *upload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	sum, err := contentMD5(body)
	if err != nil {
		return err
	}
	o := &blockblob.StageBlockOptions{TransactionalValidation: sum}
	_, err = u.b.client.NewBlockBlobClient(u.key).StageBlock(ctx, u.id(n), streaming.NopCloser(body), o)
	return classifyWrite(err, object.Condition{})
}

// Complete implements provider.Upload.
func (u *upload) Complete(ctx context.Context, n int) (object.Version, error) {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = u.id(i)
	}
	out, err := u.b.client.NewBlockBlobClient(u.key).CommitBlockList(ctx, ids, &blockblob.CommitBlockListOptions{
		Metadata: metadata(u.opts), Tier: tier(u.opts), AccessConditions: conditions(u.opts.Cond),
	})
	if err != nil {
		return "", classifyWrite(err, u.opts.Cond)
	}
	return object.Version(unquoted(value(out.ETag))), nil
}

// Abort implements provider.Upload.
func (u *upload) Abort(context.Context) error { return nil }

// contentMD5 returns the Content-MD5 of body, which Azure verifies before it stores a blob or a block. It does
// not move the body's offset.
func contentMD5(body *io.SectionReader) (blob.TransferValidationTypeMD5, error) {
	h := md5.New() // detects corruption in transit
	if _, err := io.Copy(h, io.NewSectionReader(body, 0, body.Size())); err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "read the body: %v", err)
	}
	return h.Sum(nil), nil
}
