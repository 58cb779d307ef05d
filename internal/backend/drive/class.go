package drive

import "context"

// A context carries the I/O class of a drive call: its priority, and how much of the drive's reserved space it may use.
type backgroundKey struct{}

// Background marks calls that no client waits for, such as upkeep. Rate-limited drives serve other calls first.
func Background(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

// IsBackground reports whether ctx came from Background.
func IsBackground(ctx context.Context) bool { return ctx.Value(backgroundKey{}) != nil }

type reclaimingKey struct{}

// Reclaiming marks writes that free more space than they take, such as compaction. On a full drive they may use half of
// the reserve, and Capacity includes that.
func Reclaiming(ctx context.Context) context.Context {
	return context.WithValue(ctx, reclaimingKey{}, true)
}

// IsReclaiming reports whether ctx came from Reclaiming.
func IsReclaiming(ctx context.Context) bool { return ctx.Value(reclaimingKey{}) != nil }

type essentialKey struct{}

// Essential marks small writes that safety depends on, such as metadata copies. On a full drive they may use all of the
// reserve except the scratch space.
func Essential(ctx context.Context) context.Context {
	return context.WithValue(ctx, essentialKey{}, true)
}

// IsEssential reports whether ctx came from Essential.
func IsEssential(ctx context.Context) bool { return ctx.Value(essentialKey{}) != nil }

// LastResort is a context for moving the live data out of one segment that is deleted
// afterwards. Only such writes may use a drive's scratch space, so nothing else can keep
// a full drive from being emptied. It is Reclaiming and Essential together.
func LastResort(ctx context.Context) context.Context { return Reclaiming(Essential(ctx)) }

// maxScratch bounds the scratch space in bytes: one segment of the default size.
const maxScratch = 64 << 20

// ScratchBytes returns the part of a reserve that only LastResort may use, on a disk of total bytes. It is 0 if the reserve
// takes the whole disk.
func ScratchBytes(reserve, total int64) int64 {
	if reserve >= total {
		return 0
	}
	return min(reserve/2, total/16, maxScratch)
}

// EffectiveReserve returns the bytes that a write with ctx must leave free on a disk of total bytes.
func EffectiveReserve(ctx context.Context, reserve, total int64) int64 {
	switch reclaiming, essential := IsReclaiming(ctx), IsEssential(ctx); {
	case reclaiming && essential:
		return ScratchBytes(reserve, total) / 8 // the metadata may be on the same disk
	case essential:
		return ScratchBytes(reserve, total)
	case reclaiming:
		return reserve / 2
	}
	return reserve
}

// overQuota is by how many bytes essential writes may exceed a drive's quota.
const overQuota = 64 << 20

// EffectiveQuota returns the quota in bytes for a write with ctx.
func EffectiveQuota(ctx context.Context, quota int64) int64 {
	switch reclaiming, essential := IsReclaiming(ctx), IsEssential(ctx); {
	case reclaiming && essential:
		return quota + overQuota + maxScratch
	case essential:
		return quota + overQuota
	case reclaiming:
		return quota + overQuota/2
	}
	return quota
}

// LowSpaceThreshold returns the free bytes below which drives of total bytes (0 if unknown) count as nearly full: one segment,
// or less for small drives.
func LowSpaceThreshold(segment, total int64) int64 {
	if total <= 0 {
		return segment
	}
	return min(segment, total/4)
}

type uncachedKey struct{}

// Uncached marks reads that must bypass all caches to verify what the drive really stores: in a scrub, and before an
// eviction (promise D5).
func Uncached(ctx context.Context) context.Context {
	return context.WithValue(ctx, uncachedKey{}, true)
}

// IsUncached reports whether ctx was marked by Uncached.
func IsUncached(ctx context.Context) bool {
	is, _ := ctx.Value(uncachedKey{}).(bool)
	return is
}

type willNeedKey struct{}

// WillNeed marks a read with the hint that the n bytes from its offset will be read soon. A directory starts loading
// them into the kernel's page cache.
func WillNeed(ctx context.Context, n int64) context.Context {
	return context.WithValue(ctx, willNeedKey{}, n)
}

// WithoutReadAhead marks reads that need only their own bytes. Announcing just those keeps the kernel from reading
// further when two such reads happen to be adjacent.
func WithoutReadAhead(ctx context.Context) context.Context { return WillNeed(ctx, 1) }

// NeededBytes returns the hint of WillNeed, or 0. A hint always includes the read's own bytes.
func NeededBytes(ctx context.Context) int64 {
	n, _ := ctx.Value(willNeedKey{}).(int64)
	return n
}

// ReadOnceAlign is the alignment in bytes that ReadOnce needs: that of direct I/O.
const ReadOnceAlign = 4096

type readOnceKey struct{}

// ReadOnce marks reads whose bytes the caller keeps in a cache of its own. A directory on a local disk then bypasses the
// kernel's page cache if offset, length and memory are multiples of ReadOnceAlign, and ignores WillNeed. Unlike
// Uncached it is only a hint, and proves nothing about the device.
func ReadOnce(ctx context.Context) context.Context {
	return context.WithValue(ctx, readOnceKey{}, true)
}

// IsReadOnce reports whether ctx came from ReadOnce.
func IsReadOnce(ctx context.Context) bool { return ctx.Value(readOnceKey{}) != nil }

type lateErrorsKey struct{}

// LateErrors marks a Create whose caller accepts its errors from the writer instead. A drive of another node then
// sends a small blob in one call.
func LateErrors(ctx context.Context) context.Context {
	return context.WithValue(ctx, lateErrorsKey{}, true)
}

// AcceptsLateErrors reports whether ctx came from LateErrors.
func AcceptsLateErrors(ctx context.Context) bool { return ctx.Value(lateErrorsKey{}) != nil }
