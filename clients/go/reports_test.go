package authmesh

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"authmesh.invalid/authmesh/internal/refusal"
)

var hasProblem = respond(200, `{"problem":"no issuer accepts the audience"}`)

func reportOften(_ *Config, t *timing) {
	t.firstReport, t.report = time.Millisecond, 5*time.Millisecond
}

func (n *scriptedNode) setReport(s script) { n.locked(func() { n.onReport = s }) }

func (n *scriptedNode) allReports() (reports []report) {
	n.locked(func() { reports = slices.Clone(n.reports) })
	return reports
}

// nextReport returns a report that was made after the response to another one, which was made after this call began.
func (n *scriptedNode) nextReport(t *testing.T) report {
	t.Helper()
	index := len(n.allReports()) + 2
	eventually(t, "reports arrive", func() bool { return len(n.allReports()) > index })
	return n.allReports()[index]
}

func (f *fixture) awaitReady(want bool) {
	f.t.Helper()
	eventually(f.t, fmt.Sprint("ready is ", want), func() bool { return f.Status().Ready == want })
}

func TestReportsAreCumulativeAndFollowTheStream(t *testing.T) {
	t.Parallel()
	first, second := newNode(t), newNode(t)
	f := startMesh(t, []string{first.URL, second.URL}, reportOften)
	f.awaitTable()
	first.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		f.advance(7 * time.Millisecond)
		replyWith(nil)(w, r, reply)
	})
	f.expect("alice", nil)
	f.expect("alice", ErrScope, Scopes("admin"))
	f.expect("", ErrMissing)
	want := reportCounts{Hits: 1, Misses: 1, MissTime: 7, Rejections: Rejections{`{"insufficient_scope":1}`}}
	before := first.nextReport(t)
	expectEqual(t, "report", before, report{
		Process: before.Process, Sequence: before.Sequence, Package: "go", Version: version,
		Counts: want, Acknowledged: want, Cached: 1, CacheBytes: f.cache.memory(), Coherent: true, Ready: true,
	})

	second.setReport(respond(503, ""))
	f.moveStream(first, second)
	second.nextReport(t)
	f.expect("alice", nil)
	second.nextReport(t)
	f.Close()
	f.Close()
	closing := slices.DeleteFunc(second.allReports(), func(r report) bool { return !r.Closing })
	expectEqual(t, "closing reports", len(closing), 1)
	expectEqual(t, "acknowledged", closing[0].Acknowledged, want)
	expectEqual(t, "hits", closing[0].Counts.Hits, 2)
	expectEqual(t, "process", closing[0].Process, before.Process)
	expectEqual(t, "the sequence continues", closing[0].Sequence > before.Sequence, true)
	expectEqual(t, "ready", f.Status().Ready, false)
}

func TestAHangingReportDelaysNeitherRequestsNorClose(t *testing.T) {
	node := newNode(t)
	node.setReport(hang)
	f := followNode(t, node, func(_ *Config, t *timing) {
		t.firstReport, t.lastReport = time.Millisecond, time.Millisecond
	})
	eventually(t, "a report arrives", func() bool { return len(node.allReports()) == 1 })
	f.expect("alice", nil)
	closed := make(chan error, 1)
	go func() { closed <- f.Close() }()
	expectResult(t, closed, nil)
}

func TestAProblemAtEveryNodeMakesTheMeshUnreadyUntilItPasses(t *testing.T) {
	first, second := newNode(t), newNode(t)
	first.setReport(hasProblem)
	f := startMesh(t, []string{first.URL, second.URL}, reportOften)
	f.awaitTable()
	for _, s := range []script{respond(200, "{}"), respond(502, "")} {
		second.setReport(s)
		expectEqual(t, "ready", second.nextReport(t).Ready, true)
	}
	second.setReport(hasProblem)
	f.awaitReady(false)
	expectContains(t, f.Status().SetupError, "no issuer accepts")
	second.setReport(respond(200, "{}"))
	f.awaitReady(true)
}

func TestARefusalMakesTheMeshUnreadyAndAnOutageChangesNothing(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for i, s := range []script{hangUp, respond(403, ""), hangUp, inactive("expired")} {
		node.setVerify(s)
		f.Verify(t.Context(), "alice")
		expectEqual(t, fmt.Sprint("ready after call ", i), f.Status().Ready, i == 0 || i == 3)
	}
}

func TestARefusalClearsWithoutTrafficAlthoughReportsFail(t *testing.T) {
	t.Parallel()
	node := newNode(t, func(n *scriptedNode) { n.onReport, n.onVerify = respond(502, ""), respond(403, "") })
	f := followNode(t, node, reportOften)
	f.expect("alice", ErrSetup)
	node.awaitCalls(t, 3*maxAttemptsAtOneAddress)
	expectEqual(t, "ready", f.Status().Ready, false)
	node.setVerify(inactive("malformed"))
	f.awaitReady(true)
}

func TestBlindTimeStartsAfterTheFirstLease(t *testing.T) {
	node := newNode(t, withLease(0))
	f := followNode(t, node)
	f.advance(10 * time.Second)
	for _, until := range []int{13_000, 24_000} {
		f.deliver(node, object{"until": until})
		f.deliver(node, object{})
		f.advance(10 * time.Second)
	}
	expectEqual(t, "blind time", f.Status().BlindTime, (7+6)*time.Second)
	expectEqual(t, "ready", f.Status().Ready, true)
}

func TestTheCodesOfRejectionsAreBounded(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for i := range refusal.MaxCodes + 2 {
		node.setVerify(inactive(fmt.Sprint("code_", i)))
		f.expect("alice", ErrInvalid)
	}
	byCode := f.Status().Rejections.ByCode()
	expectEqual(t, "codes", len(byCode), refusal.MaxCodes)
	expectEqual(t, "other", byCode["other"], 3)
}

func TestHitsAndMissesAreLoggedAtDebugLevel(t *testing.T) {
	log := new(fixture)
	f := followNode(t, newNode(t), func(c *Config, _ *timing) {
		c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	f.expectHits("alice", false, true, true)
	expectEqual(t, "misses", log.timesLogged(`DEBUG msg="authmesh: cache miss"`), 1)
	expectEqual(t, "hits", log.timesLogged(`DEBUG msg="authmesh: cache hit"`), 2)
	expectEqual(t, "tokens", log.timesLogged("alice"), 0)
}

func TestTheVersionIsThatOfTheOtherPackages(t *testing.T) {
	manifest, _ := os.ReadFile("../node/package.json")
	expectContains(t, string(manifest), `"version": "`+version+`"`)
}
