package remote

// OnAnswer calls fn between an answer and its noting.
func (fs *FS) OnAnswer(fn func(op uint16)) { fs.testHookReply = fn }

// TidyEvery is after how many files the server is asked to remove its notes.
const TidyEvery = trimEvery

// Tidy asks for that now.
func (fs *FS) Tidy() { fs.replay.trimServerRecords() }

// CachedBytes is the size of the file content in the cache.
func (fs *FS) CachedBytes() int64 {
	fs.cache.mu.Lock()
	defer fs.cache.mu.Unlock()
	return fs.cache.bytes
}
