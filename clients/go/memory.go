package authmesh

// These sizes include the allocator's rounding, and a test compares them with the heap.
const (
	pointerBytes = 8
	verdictBytes = 480
	nameBytes    = 48
	markBytes    = 96
)

// size never changes, so it leaves out the claims that are decoded on first use.
func (v *verdict) size() int {
	return verdictBytes + nameBytes*len(v.names) + len(v.claims.orEmpty().text) + len(v.named.orEmpty().text)
}
