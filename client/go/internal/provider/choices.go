package provider

// choices follows the alternative answers to one request, which Gemini calls candidates. The usage of a stream is final only
// when all of them have stopped.
type choices struct {
	expected   int64           // by the request, or 0 if that is unknown; one may stop before another has begun
	seen       map[uint64]bool // for each index that has appeared, whether that choice has stopped
	index      uint64          // of the open choice; Gemini leaves out an index of 0
	hasStopped bool            // the open choice has said why
}

func (c *choices) close() {
	if len(c.seen) <= choicesMax {
		c.seen[c.index] = c.seen[c.index] || c.hasStopped
	}
}

// mayGoOn reports whether a choice may still bring output. That is never so in a format without choices.
func (c *choices) mayGoOn() bool {
	for _, hasStopped := range c.seen {
		if !hasStopped {
			return true
		}
	}
	count := int64(len(c.seen))
	return count > choicesMax || (count > 0 && count < c.expected)
}
