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

// service implements content.ContentServer on a store.
type service struct {
	content.UnimplementedContentServer
	s *store
}

// kindCodes maps error kinds to the gRPC codes that containerd's clients act on. For example, they skip a blob
// after AlreadyExists and retry a locked ref after Unavailable. Any other kind becomes Unknown.
var kindCodes = map[fsapi.Kind]codes.Code{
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

// toGRPC converts err to a gRPC status error, unless it is nil or already has a status.
func toGRPC(err error) error {
	if err == nil {
		return nil
	}
	if s, ok := grpcstatus.FromError(err); ok {
		return s.Err()
	}
	code, ok := kindCodes[fsapi.KindOf(err)]
	if !ok {
		code = codes.Unknown
	}
	return grpcstatus.Error(code, err.Error())
}

func (i blobInfo) toProto() *content.Info {
	return &content.Info{
		Digest: i.digest.String(), Size: i.size, CreatedAt: timestamppb.New(i.Created), UpdatedAt: timestamppb.New(i.Updated),
		Labels: i.Labels,
	}
}

func (s ingestStatus) toProto() *content.Status {
	return &content.Status{
		Ref: s.Ref, Offset: s.offset, Total: s.Total, Expected: s.Expected, StartedAt: timestamppb.New(s.Started),
		UpdatedAt: timestamppb.New(s.updated),
	}
}

// Info implements content.ContentServer.
func (v *service) Info(ctx context.Context, req *content.InfoRequest) (*content.InfoResponse, error) {
	d, err := parseDigest(req.Digest)
	if err != nil {
		return nil, toGRPC(err)
	}
	i, err := v.s.info(ctx, d)
	if err != nil {
		return nil, toGRPC(err)
	}
	return &content.InfoResponse{Info: i.toProto()}, nil
}

// Update implements content.ContentServer.
func (v *service) Update(ctx context.Context, req *content.UpdateRequest) (*content.UpdateResponse, error) {
	d, err := parseDigest(req.GetInfo().GetDigest())
	if err != nil {
		return nil, toGRPC(err)
	}
	i, err := v.s.update(ctx, d, req.Info.Labels, req.UpdateMask.GetPaths())
	if err != nil {
		return nil, toGRPC(err)
	}
	return &content.UpdateResponse{Info: i.toProto()}, nil
}

// listBatchSize is the maximum number of blobs in one ListContentResponse.
const listBatchSize = 100

// List implements content.ContentServer.
func (v *service) List(req *content.ListContentRequest, out content.Content_ListServer) error {
	f, err := parseFilter(req.Filters)
	if err != nil {
		return toGRPC(err)
	}
	var page []*content.Info
	err = v.s.list(out.Context(), f, func(i blobInfo) error {
		page = append(page, i.toProto())
		if len(page) < listBatchSize {
			return nil
		}
		full := page
		page = nil
		return out.Send(&content.ListContentResponse{Info: full})
	})
	if err == nil && len(page) > 0 {
		err = out.Send(&content.ListContentResponse{Info: page})
	}
	return toGRPC(err)
}

// Delete implements content.ContentServer.
func (v *service) Delete(ctx context.Context, req *content.DeleteContentRequest) (*emptypb.Empty, error) {
	d, err := parseDigest(req.Digest)
	if err == nil {
		err = v.s.remove(ctx, d)
	}
	return &emptypb.Empty{}, toGRPC(err)
}

// Read implements content.ContentServer. A size of 0, or one that extends past the end, reads to the end of the
// blob. The offsets in the responses are relative to the requested offset.
func (v *service) Read(req *content.ReadContentRequest, out content.Content_ReadServer) error {
	ctx := out.Context()
	d, err := parseDigest(req.Digest)
	if err != nil {
		return toGRPC(err)
	}
	fs, a, err := v.s.find(ctx, d)
	if err != nil {
		return toGRPC(err)
	}
	at := max(req.Offset, 0)
	if at > a.Size {
		return toGRPC(fsapi.Errorf(fsapi.Range, "offset %d is beyond the end of blob %s, which has %d bytes", at, d, a.Size))
	}
	f, err := fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenNoAtime)
	if err != nil {
		return toGRPC(err)
	}
	defer func() { _ = f.Close() }()
	left := a.Size - at
	if req.Size > 0 {
		left = min(left, req.Size)
	}
	buf := make([]byte, min(left, readSize))
	for sent := int64(0); left > 0; {
		n, err := f.ReadAt(ctx, buf[:min(left, readSize)], at)
		if err == nil && n == 0 {
			err = fsapi.Errorf(fsapi.Corrupt, "blob %s was truncated during the read", d)
		}
		if err == nil {
			err = out.Send(&content.ReadContentResponse{Offset: sent, Data: buf[:n]})
		}
		if err != nil {
			return toGRPC(err)
		}
		at += int64(n)
		sent += int64(n)
		left -= int64(n)
	}
	return nil
}

// Status implements content.ContentServer.
func (v *service) Status(ctx context.Context, req *content.StatusRequest) (*content.StatusResponse, error) {
	st, err := v.s.status(ctx, req.Ref)
	if err != nil {
		return nil, toGRPC(err)
	}
	return &content.StatusResponse{Status: st.toProto()}, nil
}

// ListStatuses implements content.ContentServer.
func (v *service) ListStatuses(ctx context.Context, req *content.ListStatusesRequest) (*content.ListStatusesResponse, error) {
	f, err := parseFilter(req.Filters)
	if err != nil {
		return nil, toGRPC(err)
	}
	list, err := v.s.listStatuses(ctx, f)
	if err != nil {
		return nil, toGRPC(err)
	}
	out := &content.ListStatusesResponse{}
	for _, st := range list {
		out.Statuses = append(out.Statuses, st.toProto())
	}
	return out, nil
}

// Abort implements content.ContentServer.
func (v *service) Abort(ctx context.Context, req *content.AbortRequest) (*emptypb.Empty, error) {
	return &emptypb.Empty{}, toGRPC(v.s.abort(ctx, req.Ref))
}

// Write implements content.ContentServer. The stream locks the ref of its first request, and sends one response
// per request. If it ends without a commit, the ingest is kept so that it can be resumed.
func (v *service) Write(c content.Content_WriteServer) error {
	req, err := c.Recv()
	if err != nil {
		return toGRPC(err)
	}
	if req.Ref == "" {
		return toGRPC(fsapi.Errorf(fsapi.Invalid, "the first message of a write must have a ref"))
	}
	ctx := c.Context()
	w, err := v.s.openWriter(ctx, req.Ref, req.Total, req.Expected)
	if err != nil {
		return toGRPC(err)
	}
	defer w.close(context.WithoutCancel(ctx))
	for {
		a, err := w.handle(ctx, req)
		if err != nil {
			return toGRPC(err)
		}
		if err := c.Send(a); err != nil {
			return toGRPC(err)
		}
		if req.Action == content.WriteAction_COMMIT {
			return nil
		}
		if req, err = c.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return toGRPC(err)
		}
	}
}

// handle performs one STAT, WRITE or COMMIT request. A COMMIT may carry the last data.
func (w *writer) handle(ctx context.Context, req *content.WriteContentRequest) (*content.WriteContentResponse, error) {
	if err := w.setExpected(ctx, req); err != nil {
		return nil, err
	}
	if req.Action == content.WriteAction_WRITE || req.Action == content.WriteAction_COMMIT {
		if err := w.writeData(ctx, req); err != nil {
			return nil, err
		}
	}
	if req.Action == content.WriteAction_COMMIT {
		if err := w.commit(ctx, w.Total, w.Expected, req.Labels); err != nil {
			return nil, err
		}
	}
	return &content.WriteContentResponse{
		Action: req.Action, Offset: w.offset, Total: w.Total, Digest: w.digest().String(),
		StartedAt: timestamppb.New(w.Started), UpdatedAt: timestamppb.New(w.updated),
	}, nil
}

// setExpected records the total size and digest that a request announces. If a blob with that digest exists, it
// discards the ingest and returns fsapi.Exist.
func (w *writer) setExpected(ctx context.Context, req *content.WriteContentRequest) error {
	if req.Total > 0 {
		w.Total = req.Total
	}
	if req.Expected == "" {
		return nil
	}
	d, err := parseDigest(req.Expected)
	if err != nil {
		return err
	}
	w.Expected = req.Expected
	if _, _, err := w.s.find(ctx, d); err != nil {
		return nil // the blob is missing, or the write will hit the same error
	}
	return w.discardDuplicate(ctx, d)
}

// writeData appends the data of a request. Offset 0 truncates the ingest first, as the content API specifies.
// Any other offset must equal the current size, or the result is fsapi.Range.
func (w *writer) writeData(ctx context.Context, req *content.WriteContentRequest) error {
	switch {
	case req.Offset != 0 && req.Offset != w.offset:
		return fsapi.Errorf(fsapi.Range, "the upload has %d bytes, and continues there, not at %d", w.offset, req.Offset)
	case req.Offset == 0 && w.offset > 0:
		if err := w.truncate(ctx); err != nil {
			return err
		}
	}
	if len(req.Data) == 0 {
		return nil
	}
	return w.append(ctx, req.Data)
}
