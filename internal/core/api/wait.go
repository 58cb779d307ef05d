package api

// WaitHeader, with any value, makes a request wait for unavailable storage as a call through a mount does. Without it, the
// request gets status 503 after a few seconds.
const WaitHeader = "Strake-Wait"
