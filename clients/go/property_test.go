package authmesh

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// A model knows which users are revoked, and whether the mesh must know that.
type model struct {
	mu sync.Mutex
	// committed has the users whom the node rejects, and delivered those whom the mesh must reject.
	committed, delivered map[string]bool
	// held has the responses on their way, and isLate those that arrived after their user's revocation.
	held   []heldResponse
	isLate map[string]bool
}

type heldResponse struct {
	id, user string
	arrive   chan struct{}
}

func (m *model) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *model) respond(w http.ResponseWriter, r *http.Request, reply object) {
	claims := reply["claims"].(object)
	response := heldResponse{user: claims["sub"].(string), arrive: make(chan struct{})}
	m.locked(func() {
		response.id = fmt.Sprint(len(m.isLate))
		m.isLate[response.id] = false
		m.held = append(m.held, response)
		claims["response"], reply["active"], reply["reason"] = response.id, !m.committed[response.user], "revoked"
	})
	select {
	case <-response.arrive:
		replyWith(nil)(w, r, reply)
	case <-r.Context().Done():
	}
}

func (m *model) releaseOne(random uint) {
	m.locked(func() {
		if len(m.held) > 0 {
			i := int(random % uint(len(m.held)))
			m.isLate[m.held[i].id] = m.delivered[m.held[i].user]
			close(m.held[i].arrive)
			m.held = slices.Delete(m.held, i, i+1)
		}
	})
}

// The seed fixes the steps. The scheduler still varies how they overlap, and the properties hold for every overlap.
func TestNoRevokedTokenIsAcceptedAndNoValidOneRejected(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			runRandomSteps(t, rand.New(rand.NewPCG(seed, 0)))
		})
	}
}

func runRandomSteps(t *testing.T, random *rand.Rand) {
	node := newNode(t)
	f := followNode(t, node, func(c *Config, _ *timing) { c.CacheSize = 8 })
	m := &model{committed: map[string]bool{}, delivered: map[string]bool{}, isLate: map[string]bool{}}
	node.setVerify(m.respond)
	var undelivered []object
	var started, finished, accepted uint64

	verify := func(user, token string, options ...Option) {
		var wasDelivered bool
		m.locked(func() { wasDelivered, started = m.delivered[user], started+1 })
		go func() {
			claims, err := f.Verify(t.Context(), token, options...)
			m.locked(func() {
				finished++
				switch {
				case err == nil && (wasDelivered || m.isLate[claims.GetString("response")]):
					t.Errorf("%s was accepted after its revocation", token)
				case err == nil:
					accepted++
				case !isOutage(err) && !m.committed[user]:
					t.Errorf("%s is valid, but got: %v", token, err)
				}
			})
		}()
	}
	isSettled := func() (isSettled bool) {
		f.calls.mu.Lock()
		defer f.calls.mu.Unlock()
		m.locked(func() {
			isSettled = min(f.calls.running, maxConnections) == len(m.held) &&
				started == finished+uint64(f.calls.waiting)
		})
		return isSettled
	}

	for step := range 300 {
		// New users keep arriving, because a revoked one never returns.
		user := fmt.Sprint("user-", step/10+random.IntN(4))
		token := fmt.Sprint(user, ".", random.IntN(2))
		switch n := random.IntN(100); {
		case n < 40:
			verify(user, token)
		case n < 45:
			verify(user, token, MaxAge(time.Duration(random.IntN(2))*time.Minute))
		case n < 80:
			m.releaseOne(random.Uint())
		case n < 86:
			message := revocationOf(user)
			if n < 83 {
				pointer := fmt.Sprint("/claim-", random.IntN(6))
				message = revocationOf(pointer + "=" + user)
				message["claims"] = []string{pointer}
			}
			m.locked(func() { m.committed[user] = true })
			undelivered = append(undelivered, message)
		case n < 94:
			for _, message := range undelivered {
				f.deliver(node, message)
			}
			undelivered = nil
			m.locked(func() { maps.Copy(m.delivered, m.committed) })
		case n < 96:
			m.locked(func() { m.committed[user] = true })
			f.signOut(SignOutRequest{Subject: user})
			m.locked(func() { m.delivered[user] = true })
		case n < 98:
			f.advance(40 * time.Second)
		default:
			node.endStreams()
		}
		eventually(t, "the step has had its effect", isSettled)
	}
	eventually(t, "all lookups have finished", func() (isDone bool) {
		m.releaseOne(0)
		m.locked(func() { isDone = finished == started })
		return isDone
	})
	if accepted == 0 || accepted == finished || f.Status().Hits == 0 {
		t.Errorf("the run proves little: %d of %d lookups accepted, with %+v", accepted, finished, f.Status())
	}
}
