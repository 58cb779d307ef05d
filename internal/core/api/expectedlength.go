package api

// ExpectedLengthHeader announces the size in bytes of a body that is sent in chunks. The name is that of Apple's Finder.
const ExpectedLengthHeader = "X-Expected-Entity-Length"
