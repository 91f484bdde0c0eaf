package recordstest

import (
	"net/http"
	"strings"
	"unicode"

	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/wire"
)

const (
	maxLinksPerHour = 5
	maxGuesses      = 5
)

func (n *Node) checkRate(c wire.Create) *wire.Problem {
	recent := n.find(func(r *row) bool {
		return r.Owner == string(c.Owner) && r.Kind == c.Purpose && n.now < r.CreatedAt+hour
	})
	if len(recent) < maxLinksPerHour {
		return nil
	}
	p := problem(http.StatusTooManyRequests, "too-many-tokens", "too many links or codes for this owner and purpose")
	p.RetryAfter = recent[len(recent)-1].CreatedAt + hour - n.now
	return p
}

func (n *Node) peek(use wire.Use) any {
	r, p := n.findPresented(use)
	if p != nil {
		return p
	}
	return r.Record
}

func (n *Node) consume(use wire.Use) any {
	r, p := n.findPresented(use)
	if p != nil {
		return p
	}
	n.end(n.find(func(other *row) bool { return other.Owner == r.Owner && other.Kind == r.Kind })...)
	consumed := wire.Consumption{Record: r.Record, Confirmed: true}
	if r.request.Ends != "" {
		consumed.Confirmed = *n.endKind(r.Owner, r.request.Ends).Confirmed
	}
	return consumed
}

func (n *Node) findPresented(use wire.Use) (*row, *wire.Problem) {
	switch {
	case use.Purpose == nil:
		return n.findSession(*use.Token)
	case use.Code != nil:
		return n.guessCode(*use.Purpose, string(*use.Owner), *use.Code)
	}
	return n.findLive(records.KindLink, *use.Purpose, *use.Token)
}

func (n *Node) guessCode(purpose, owner, typed string) (*row, *wire.Problem) {
	isSeparator := func(r rune) bool { return !unicode.In(r, unicode.Letter, unicode.Number) }
	code := strings.Join(strings.FieldsFunc(typed, isSeparator), "")
	for _, r := range n.findByOwner(owner, records.KindCode) {
		if r.Kind == purpose && r.IsLive(n.now) {
			r.guesses++
			if r.guesses <= maxGuesses && code == r.values[0] {
				return r, nil
			}
		}
	}
	return nil, refused(records.ReasonUnknown)
}
