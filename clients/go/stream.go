package authmesh

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"time"
)

const (
	minReconnectDelay = 100 * time.Millisecond
	maxReconnectDelay = 3 * time.Second
	// A new lease is late if less than minLeaseLeft is left of it when it arrives.
	minLeaseLeft = time.Second
	// Leases are late while the follower works through a backlog. If they stay late for maxLateTime, it reconnects.
	maxLateTime     = 3 * time.Second
	maxMessageBytes = 1 << 20
)

var (
	errSilence     = errors.New("no data arrives: the node is unreachable, or a proxy buffers the stream")
	errNodeIsBlind = errors.New("the node cannot prove that it has every revocation: it has lost Redis or its peers")
	errLateLeases  = errors.New("leases arrive late: the network or this process is slow, or a clock has jumped")
	errNotAStream  = errors.New("the response is not a stream of authmesh: " + addressHint)
)

// A follower keeps a stream open to one of the nodes, and applies its messages to the state.
type follower struct {
	nodes          *nodeList
	transport      *http.Transport
	state          *state
	silenceTimeout time.Duration
	onFirstLease   func()

	// The lock of the watches guards these fields. stop is nil unless the follower runs.
	stop    context.CancelFunc
	stopped chan struct{}
}

// setRunning starts or stops the follower, and does not wait for that.
func (f *follower) setRunning(shouldRun bool) {
	switch {
	case !shouldRun && f.stop != nil:
		f.stop()
		f.stop = nil
	case shouldRun && f.stop == nil:
		ctx, stop := context.WithCancel(context.Background())
		previous, stopped := f.stopped, make(chan struct{})
		f.stop, f.stopped = stop, stopped
		go func() {
			defer close(stopped)
			if previous != nil {
				<-previous
			}
			f.run(ctx)
			// This also ends an attempt to connect, which outlives its request.
			f.transport.CloseIdleConnections()
		}()
	}
}

func (f *follower) run(ctx context.Context) {
	index := f.nodes.lastCoherent.Load().index
	for failures := 0; ; {
		s := &session{follower: f, node: f.nodes.all[index]}
		if err := s.read(ctx); err != nil {
			f.state.recordFailure(s.node.host, err)
			index = (index + 1) % len(f.nodes.all)
		}
		failures++
		if s.hasRenewed {
			failures = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(rand.N(reconnectDelay(failures, len(f.nodes.all)))):
		}
	}
}

// reconnectDelay returns the longest pause before the next attempt. It grows only after every node has failed.
func reconnectDelay(failures, nodes int) time.Duration {
	if failures%nodes != 0 {
		return minReconnectDelay
	}
	return min(minReconnectDelay<<min(failures/nodes, 10), maxReconnectDelay)
}

// A session reads one stream.
type session struct {
	*follower
	node   *node
	sentAt instant
	table  *table
	// hasTable says that the node has sent all revocations, and hasRenewed that a lease has arrived in time.
	hasTable, hasRenewed bool
	hasTags              bool
	lastUntil            time.Duration
	lateSince            *instant
}

// read returns nil if the node ends a stream that was of use.
func (s *session) read(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(s.silenceTimeout, func() { cancel(errSilence) })
	defer silence.Stop()
	defer s.nodes.streaming.Store(nil)

	// Leases count from the request, so the time that connecting takes would shorten each of them.
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { s.sentAt = s.state.now() }}
	ctx = httptrace.WithClientTrace(ctx, trace)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.node.baseURL+"/follow?v=1", nil)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", s.node.authorization)
	request.Header.Set("Accept", eventStreamType)
	if cursor := s.state.cursor(); cursor != "" {
		request.Header.Set("Last-Event-ID", cursor)
	}
	response, err := s.transport.RoundTrip(request)
	if err != nil {
		return explainTransportError(ctx, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return explainStreamStatus(response)
	}
	if !isEventStream(response.Header) {
		return errNotAStream
	}
	return s.receiveAll(ctx, &timedReader{response.Body, silence, s.silenceTimeout})
}

func (s *session) receiveAll(ctx context.Context, stream io.Reader) error {
	lines := bufio.NewScanner(stream)
	lines.Buffer(nil, maxMessageBytes)
	lines.Split(scanCompleteLines)
	for lines.Scan() {
		if data, ok := bytes.CutPrefix(lines.Bytes(), []byte("data:")); ok {
			if err := s.receive(data); err != nil {
				return err
			}
		}
	}
	switch err := lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return errors.New("a message is longer than 1 MiB")
	case err != nil:
		return explainTransportError(ctx, err)
	case !s.hasTable:
		return errors.New("the stream ended before all revocations had arrived")
	}
	return nil
}

// receive returns an error if the stream should be closed.
func (s *session) receive(data []byte) error {
	var msg message
	if json.Unmarshal(data, &msg) != nil || len(msg.Tags) > maxTags {
		// The parser's error could quote the message, which may contain the cluster's key.
		return errors.New("a message is malformed")
	}

	if s.table == nil {
		if msg.Key == "" {
			return errNotAStream
		}
		s.table = s.state.tableFor(msg.Key)
		s.state.clearFailure(s.node.host)
	}

	if msg.Until != nil {
		s.nodes.lastStream.Store(s.node)
	}
	if msg.grantsLease() {
		s.nodes.streaming.Store(s.node)
	}

	s.hasTags = s.hasTags || msg.Tags != nil
	s.state.apply(s.table, &msg, s.sentAt, s.hasTags)
	if msg.Until == nil {
		return nil
	}

	s.hasTable = true
	return s.acceptLease(fromMilliseconds(*msg.Until))
}

// acceptLease takes a lease that counts from the request. A blind node sends 0.
func (s *session) acceptLease(until time.Duration) error {
	switch {
	case until == 0 && len(s.nodes.all) > 1:
		return errNodeIsBlind
	case until == 0:
		s.state.recordFailure(s.node.host, errNodeIsBlind)
	case until > s.lastUntil:
		if s.lastUntil == 0 {
			s.onFirstLease()
		}
		s.lastUntil = until
		return s.checkLateness(s.sentAt.add(until))
	}
	return nil
}

func (s *session) checkLateness(leaseEnd instant) error {
	now := s.state.now()
	if now.since(leaseEnd) <= -minLeaseLeft {
		s.hasRenewed, s.lateSince = true, nil
		return nil
	}
	if s.lateSince == nil {
		s.lateSince = &now
	}
	if now.since(*s.lateSince) >= maxLateTime {
		return errLateLeases
	}
	s.state.recordFailure(s.node.host, errLateLeases)
	return nil
}

func explainStreamStatus(received *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(received.Body, maxErrorBytes))
	var r response
	r.parse(received.StatusCode, body)
	if r.status == http.StatusNotFound && r.ErrorDescription == "" {
		return fmt.Errorf("%s: %s, and set server.followers", r.explain(), addressHint)
	}
	return errors.New(r.explain())
}

// scanCompleteLines differs from [bufio.ScanLines] in that it drops the partial line at the end of a broken stream.
func scanCompleteLines(data []byte, _ bool) (advance int, line []byte, err error) {
	return bufio.ScanLines(data, false)
}

// A timedReader runs a timer only while it waits, so that the time to apply a message does not count as silence.
type timedReader struct {
	reader  io.Reader
	timer   *time.Timer
	timeout time.Duration
}

func (r *timedReader) Read(p []byte) (int, error) {
	r.timer.Reset(r.timeout)
	defer r.timer.Stop()
	return r.reader.Read(p)
}
