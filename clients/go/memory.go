package authmesh

import "encoding/json"

// These sizes include the allocator's rounding, and a test compares them with the heap.
const (
	pointerBytes = 8
	verdictBytes = 480
	nameBytes    = 48
	markBytes    = 96

	// These are for decoded JSON.
	mapBytes       = 48
	mapSlotBytes   = 36
	minMapSlots    = 8
	sliceBytes     = 24
	interfaceBytes = 16
	stringBytes    = 16
)

// size grows when the claims are decoded.
func (v *verdict) size() int {
	return verdictBytes + nameBytes*len(v.names) + v.claims.orEmpty().size() + v.named.orEmpty().size()
}

func (s *claimSet) size() int {
	return len(s.text) + int(s.decodedBytes.Load())
}

// decodedSize estimates the memory of a decoded JSON value.
func decodedSize(value any) (size int) {
	switch value := value.(type) {
	case map[string]any:
		// A map doubles when it grows, so about a third of its slots are empty.
		size = mapBytes + mapSlotBytes*max(minMapSlots, len(value)*3/2)
		for key, element := range value {
			size += len(key) + decodedSize(element)
		}
	case []any:
		size = sliceBytes + interfaceBytes*cap(value)
		for _, element := range value {
			size += decodedSize(element)
		}
	case string:
		size = stringBytes + len(value)
	case json.Number:
		size = stringBytes + len(value)
	}
	return size
}
