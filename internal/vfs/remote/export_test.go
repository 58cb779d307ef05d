package remote

// OnAnswer calls fn between an answer and its noting.
func (fs *FS) OnAnswer(fn func(op uint16)) { fs.answered = fn }

// TidyEvery is after how many files the server is asked to remove its notes.
const TidyEvery = tidyEvery

// Tidy asks for that now.
func (fs *FS) Tidy() { fs.keep.tidy() }
