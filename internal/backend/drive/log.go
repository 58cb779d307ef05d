package drive

import "context"

// LogCreator is a Drive that can also hold logs: blobs that are written in place, and so are exempt from D3. They are listed,
// read and deleted like others, but a reader may see part of a write.
type LogCreator interface {
	// CreateLog makes an empty log with a durable name. It returns fsapi.Exist if the name is taken. It has no timeout.
	CreateLog(ctx context.Context, name string) (Log, error)
}

// Log is a blob that is written in place, by one goroutine at a time. It needs no closing.
type Log interface {
	// WriteAt returns when p is durable at off, which must not exceed the log's size. It has no timeout. It fails after any outage of
	// the drive, which may have lost earlier writes. After an error the Log must not be used again.
	WriteAt(ctx context.Context, p []byte, off int64) error
}

// LogCreatorOf returns the LogCreator below the decorators of d, or nil.
func LogCreatorOf(d Drive) LogCreator {
	for {
		switch v := d.(type) {
		case LogCreator:
			return v
		case interface{ Unwrap() Drive }:
			d = v.Unwrap()
		default:
			return nil
		}
	}
}
