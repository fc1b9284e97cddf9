package host

// GrowStack grows a new goroutine's stack to 32 KiB while it has few frames. A short-lived goroutine
// with deep calls otherwise spends up to a fifth of its time on doubling it.
func GrowStack() { touchFrame(0) }

// touchFrame has a parameter and a result only so that the compiler keeps its frame.
//
//go:noinline
func touchFrame(i uint8) byte {
	var frame [16 << 10]byte
	return frame[i]
}
