package containerd

import (
	"context"
	"errors"
	"io"

	content "github.com/containerd/containerd/api/services/content/v1"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// service answers the calls of containerd's content service.
type service struct {
	content.UnimplementedContentServer
	s *store
}

// codeOf are the codes that clients of content stores act upon. Other kinds are codes.Unknown.
var codeOf = map[fsapi.Kind]codes.Code{
	fsapi.NotExist:     codes.NotFound,
	fsapi.Exist:        codes.AlreadyExists,
	fsapi.Busy:         codes.Unavailable,
	fsapi.Closed:       codes.Unavailable,
	fsapi.Invalid:      codes.InvalidArgument,
	fsapi.Precondition: codes.FailedPrecondition,
	fsapi.ReadOnly:     codes.FailedPrecondition,
	fsapi.Immutable:    codes.FailedPrecondition,
	fsapi.NoSpace:      codes.ResourceExhausted,
	fsapi.Quota:        codes.ResourceExhausted,
	fsapi.Corrupt:      codes.DataLoss,
	fsapi.Range:        codes.OutOfRange,
	fsapi.Interrupted:  codes.Canceled,
	fsapi.TimedOut:     codes.DeadlineExceeded,
}

// fail is an error as gRPC has it. One of gRPC itself stays.
func fail(err error) error {
	if err == nil {
		return nil
	}
	if s, ok := grpcstatus.FromError(err); ok {
		return s.Err()
	}
	code, ok := codeOf[fsapi.KindOf(err)]
	if !ok {
		code = codes.Unknown
	}
	return grpcstatus.Error(code, err.Error())
}

func (i info) message() *content.Info {
	return &content.Info{Digest: i.digest.String(), Size: i.size, CreatedAt: timestamppb.New(i.Created), UpdatedAt: timestamppb.New(i.Updated), Labels: i.Labels}
}

func (s status) message() *content.Status {
	return &content.Status{Ref: s.Ref, Offset: s.offset, Total: s.Total, Expected: s.Expected, StartedAt: timestamppb.New(s.Started), UpdatedAt: timestamppb.New(s.updated)}
}

// Info implements content.ContentServer.
func (v *service) Info(ctx context.Context, q *content.InfoRequest) (*content.InfoResponse, error) {
	d, err := parseDigest(q.Digest)
	if err != nil {
		return nil, fail(err)
	}
	i, err := v.s.info(ctx, d)
	if err != nil {
		return nil, fail(err)
	}
	return &content.InfoResponse{Info: i.message()}, nil
}

// Update implements content.ContentServer.
func (v *service) Update(ctx context.Context, q *content.UpdateRequest) (*content.UpdateResponse, error) {
	d, err := parseDigest(q.GetInfo().GetDigest())
	if err != nil {
		return nil, fail(err)
	}
	i, err := v.s.update(ctx, d, q.Info.Labels, q.UpdateMask.GetPaths())
	if err != nil {
		return nil, fail(err)
	}
	return &content.UpdateResponse{Info: i.message()}, nil
}

// listSize is how many blobs a message lists.
const listSize = 100

// List implements content.ContentServer.
func (v *service) List(q *content.ListContentRequest, out content.Content_ListServer) error {
	f, err := parseFilter(q.Filters)
	if err != nil {
		return fail(err)
	}
	var page []*content.Info
	err = v.s.list(out.Context(), f, func(i info) error {
		page = append(page, i.message())
		if len(page) < listSize {
			return nil
		}
		full := page
		page = nil
		return out.Send(&content.ListContentResponse{Info: full})
	})
	if err == nil && len(page) > 0 {
		err = out.Send(&content.ListContentResponse{Info: page})
	}
	return fail(err)
}

// Delete implements content.ContentServer.
func (v *service) Delete(ctx context.Context, q *content.DeleteContentRequest) (*emptypb.Empty, error) {
	d, err := parseDigest(q.Digest)
	if err == nil {
		err = v.s.remove(ctx, d)
	}
	return &emptypb.Empty{}, fail(err)
}

// Read implements content.ContentServer. A size of 0, or one that is too large, means all that
// follows.
func (v *service) Read(q *content.ReadContentRequest, out content.Content_ReadServer) error {
	ctx := out.Context()
	d, err := parseDigest(q.Digest)
	if err != nil {
		return fail(err)
	}
	fs, a, err := v.s.find(ctx, d)
	if err != nil {
		return fail(err)
	}
	at := max(q.Offset, 0)
	if at > a.Size {
		return fail(fsapi.Errorf(fsapi.Range, "blob %s has %d bytes: there is none at %d", d, a.Size, at))
	}
	f, err := fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenNoAtime)
	if err != nil {
		return fail(err)
	}
	defer func() { _ = f.Close() }()
	left := a.Size - at
	if q.Size > 0 {
		left = min(left, q.Size)
	}
	buf := make([]byte, min(left, readSize))
	for sent := int64(0); left > 0; {
		n, err := f.ReadAt(ctx, buf[:min(left, readSize)], at)
		if err == nil && n == 0 {
			err = fsapi.Errorf(fsapi.Corrupt, "blob %s was cut off while it was read", d)
		}
		if err == nil {
			err = out.Send(&content.ReadContentResponse{Offset: sent, Data: buf[:n]})
		}
		if err != nil {
			return fail(err)
		}
		at, sent, left = at+int64(n), sent+int64(n), left-int64(n)
	}
	return nil
}

// Status implements content.ContentServer.
func (v *service) Status(ctx context.Context, q *content.StatusRequest) (*content.StatusResponse, error) {
	st, err := v.s.status(ctx, q.Ref)
	if err != nil {
		return nil, fail(err)
	}
	return &content.StatusResponse{Status: st.message()}, nil
}

// ListStatuses implements content.ContentServer.
func (v *service) ListStatuses(ctx context.Context, q *content.ListStatusesRequest) (*content.ListStatusesResponse, error) {
	f, err := parseFilter(q.Filters)
	if err != nil {
		return nil, fail(err)
	}
	list, err := v.s.uploads(ctx, f)
	if err != nil {
		return nil, fail(err)
	}
	out := &content.ListStatusesResponse{}
	for _, st := range list {
		out.Statuses = append(out.Statuses, st.message())
	}
	return out, nil
}

// Abort implements content.ContentServer.
func (v *service) Abort(ctx context.Context, q *content.AbortRequest) (*emptypb.Empty, error) {
	return &emptypb.Empty{}, fail(v.s.abort(ctx, q.Ref))
}

// Write implements content.ContentServer: one client writes one upload. Each request is
// answered. The upload stays when the client leaves without a commit.
func (v *service) Write(c content.Content_WriteServer) error {
	q, err := c.Recv()
	if err != nil {
		return fail(err)
	}
	if q.Ref == "" {
		return fail(fsapi.Errorf(fsapi.Invalid, "the first message of a write must have a ref"))
	}
	ctx := c.Context()
	w, err := v.s.write(ctx, q.Ref, q.Total, q.Expected)
	if err != nil {
		return fail(err)
	}
	defer w.close(context.WithoutCancel(ctx))
	for {
		a, err := w.answer(ctx, q)
		if err != nil {
			return fail(err)
		}
		if err := c.Send(a); err != nil {
			return fail(err)
		}
		if q.Action == content.WriteAction_COMMIT {
			return nil
		}
		if q, err = c.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fail(err)
		}
	}
}

// answer does what one request of a write asks for.
func (w *writer) answer(ctx context.Context, q *content.WriteContentRequest) (*content.WriteContentResponse, error) {
	if err := w.expect(ctx, q); err != nil {
		return nil, err
	}
	if q.Action == content.WriteAction_WRITE || q.Action == content.WriteAction_COMMIT {
		if err := w.take(ctx, q); err != nil {
			return nil, err
		}
	}
	if q.Action == content.WriteAction_COMMIT {
		if err := w.commit(ctx, w.Total, w.Expected, q.Labels); err != nil {
			return nil, err
		}
	}
	return &content.WriteContentResponse{
		Action: q.Action, Offset: w.offset, Total: w.Total, Digest: w.digest().String(),
		StartedAt: timestamppb.New(w.Started), UpdatedAt: timestamppb.New(w.updated),
	}, nil
}

// expect notes the size and digest that a request names. Where that blob is there, the upload
// is thrown away: fsapi.Exist.
func (w *writer) expect(ctx context.Context, q *content.WriteContentRequest) error {
	if q.Total > 0 {
		w.Total = q.Total
	}
	if q.Expected == "" {
		return nil
	}
	d, err := parseDigest(q.Expected)
	if err != nil {
		return err
	}
	w.Expected = q.Expected
	if _, _, err := w.s.find(ctx, d); err != nil {
		return nil //nolint:nilerr // it is not there, or the upload will meet the error
	}
	return w.needless(ctx, d)
}

// take writes the data of a request, at the end: fsapi.Range for another offset. The offset 0
// begins anew.
func (w *writer) take(ctx context.Context, q *content.WriteContentRequest) error {
	switch {
	case q.Offset != 0 && q.Offset != w.offset:
		return fsapi.Errorf(fsapi.Range, "the upload has %d bytes, and continues there, not at %d", w.offset, q.Offset)
	case q.Offset == 0 && w.offset > 0:
		if err := w.truncate(ctx); err != nil {
			return err
		}
	}
	if len(q.Data) == 0 {
		return nil
	}
	return w.append(ctx, q.Data)
}
