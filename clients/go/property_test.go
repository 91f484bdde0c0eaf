package authmesh

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// A model knows which users are revoked and which tags are gone, and whether the mesh must know that.
type model struct {
	mu sync.Mutex
	// committed has the users whom the node rejects, and delivered those whom the mesh must reject.
	committed, delivered map[string]bool
	// held has the responses on their way, and isLate those that arrived after their user's revocation.
	held   []heldResponse
	isLate map[string]bool
	// The nodes accept the signing keys newestKey and newestKey-1. clears counts the times the cache was cleared.
	newestKey, clears int
	// removedTags has the tags that the mesh has seen leave.
	removedTags map[string]bool
}

func (m *model) tag(key int) string { return fmt.Sprint(key, "/", m.clears) }

func (m *model) tags() []string { return []string{m.tag(m.newestKey), m.tag(m.newestKey - 1)} }

// isValid takes a token of the form USER.KEY.
func (m *model) isValid(token string) bool {
	user, key := splitToken(token)
	return !m.committed[user] && key >= m.newestKey-1
}

func splitToken(token string) (user string, key int) {
	user, number, _ := strings.Cut(token, ".")
	key, _ = strconv.Atoi(number)
	return user, key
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
	token := reply["names"].([]string)[0]
	user, key := splitToken(token)
	response := heldResponse{user: user, arrive: make(chan struct{})}
	m.locked(func() {
		response.id = fmt.Sprint(len(m.isLate))
		m.isLate[response.id] = false
		m.held = append(m.held, response)
		claims["response"], reply["active"], reply["reason"] = response.id, m.isValid(token), "revoked"
		claims["tag"], reply["tag"] = m.tag(key), m.tag(key)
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
	m := &model{
		committed: map[string]bool{}, delivered: map[string]bool{},
		isLate: map[string]bool{}, removedTags: map[string]bool{},
	}
	listed := m.tags()
	nodes := []*scriptedNode{newNode(t, withTags(listed...)), newNode(t, withTags(listed...))}
	for _, node := range nodes {
		node.setVerify(m.respond)
	}
	f := startMesh(t, []string{nodes[0].URL, nodes[1].URL}, func(c *Config, _ *timing) { c.CacheSize = 8 })
	f.awaitTable()
	var following int
	deliver := func(message object) {
		nodes[1-following].send(maps.Clone(message))
		f.deliver(nodes[following], message)
	}
	deliverTags := func() {
		deliver(object{"tags": m.tags()})
		m.locked(func() {
			for _, tag := range listed {
				m.removedTags[tag] = !slices.Contains(m.tags(), tag)
			}
		})
		listed = m.tags()
	}
	var undelivered []object
	var started, finished, accepted uint64

	verify := func(user, token string, options ...Option) {
		var wasDelivered bool
		var removedTags map[string]bool
		m.locked(func() {
			wasDelivered = m.delivered[user]
			removedTags = maps.Clone(m.removedTags)
			started++
		})
		go func() {
			claims, err := f.Verify(t.Context(), token, options...)
			m.locked(func() {
				finished++
				switch {
				case err == nil && (wasDelivered || m.isLate[claims.GetString("response")]):
					t.Errorf("%s was accepted after its revocation", token)
				case err == nil && removedTags[claims.GetString("tag")]:
					t.Errorf("%s was accepted by a verdict from before a key change or a clear", token)
				case err == nil:
					accepted++
				case !isOutage(err) && m.isValid(token):
					t.Errorf("%s is valid, but got: %v", token, err)
				}
			})
		}()
	}
	isSettled := func() (isSettled bool) {
		f.calls.mu.Lock()
		defer f.calls.mu.Unlock()
		m.locked(func() {
			isSettled = min(f.calls.fast.running, maxConnections) == len(m.held) &&
				started == finished+uint64(f.calls.fast.waiting)
		})
		return isSettled
	}

	for step := range 400 {
		// New users keep arriving, because a revoked one never returns.
		user := fmt.Sprint("user-", step/20+random.IntN(4))
		token := fmt.Sprint(user, ".", m.newestKey-random.IntN(5)/2)
		switch n := random.IntN(100); {
		case n < 40:
			verify(user, token)
		case n < 45:
			verify(user, token, MaxAge(time.Duration(random.IntN(2))*time.Minute))
		case n < 75:
			m.releaseOne(random.Uint())
		case n < 77:
			m.locked(func() { m.newestKey++ })
		case n < 78:
			m.locked(func() { m.clears++ })
		case n < 80:
			deliverTags()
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
				deliver(message)
			}
			deliverTags()
			undelivered = nil
			m.locked(func() { maps.Copy(m.delivered, m.committed) })
		case n < 96:
			m.locked(func() { m.committed[user] = true })
			f.signOut(SignOutRequest{Subject: user})
			m.locked(func() { m.delivered[user] = true })
		case n < 98:
			f.advance(40 * time.Second)
		default:
			// The next node may already have other tags.
			following = 1 - following
			nodes[following].locked(func() { nodes[following].tags = m.tags() })
			f.moveStream(nodes[1-following], nodes[following])
			deliverTags()
		}
		f.advance(time.Millisecond)
		eventually(t, "the step has had its effect", isSettled)
	}
	eventually(t, "all lookups have finished", func() (isDone bool) {
		m.releaseOne(0)
		m.locked(func() { isDone = finished == started })
		return isDone
	})
	if accepted == 0 {
		t.Error("the run proves little: no lookup was accepted")
	}
	if accepted == finished {
		t.Error("the run proves little: no lookup was rejected")
	}
	if f.Status().Hits == 0 {
		t.Error("the run proves little: no lookup was a hit")
	}
}
