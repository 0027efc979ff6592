// Drives python/client.py. Each member begins with one channel's session and two of its watches.

package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
)

//go:embed python/client.py
var pythonSource string

const pythonURL = "http://127.0.0.1:8000"

type pythonClient struct{ web }

type pythonReply struct {
	event
	Member uint64
	Error  string
}

func (t *trial) startPython(ctx context.Context) error {
	command := exec.Command(*pythonPath, "-c", pythonSource,
		strings.Join(t.endpoints(), ","), caFile, keyFile, certFile)
	if err := spawn("python", command); err != nil {
		return err
	}
	if err := t.web(pythonURL).waitFor(ctx, "/0/get/0"); err != nil {
		return err
	}
	l := t.addLoad("Python", 10, put, get)
	for _, m := range t.voters {
		var p pythonClient
		err := openOn(ctx, m, func(ctx context.Context) (uint64, error) {
			p = pythonClient{t.web(fmt.Sprint(pythonURL, "/", rand.Int()))}
			return probe(ctx, p, m)
		})
		if err != nil {
			return err
		}
		l.clients = append(l.clients, p)
		err = errors.Join(p.startWatch(ctx, m, l, "plain"), p.startWatch(ctx, m, l, "leader"),
			p.startSession(ctx, m, l))
		if err != nil {
			return err
		}
	}
	return nil
}

func (p pythonClient) do(ctx context.Context, c *call) error {
	path := fmt.Sprintf("/%s/%d", c.Kind, c.Key)
	if c.Kind == put {
		path += "/" + c.Value
	}
	text, err := p.fetch(ctx, "GET", path, "")
	if err != nil {
		return err
	}
	var reply pythonReply
	if err := json.Unmarshal(text, &reply); err != nil {
		return err
	}
	if reply.Error != "" {
		return errors.New(reply.Error)
	}
	if c.Kind == get {
		c.Value, c.Member = reply.Value, reply.Member
	}
	return nil
}

// Opens a stream whose first reply comes from the member, and returns the further replies.
func (p pythonClient) stream(ctx context.Context, m *machine, path string) (*json.Decoder, error) {
	var replies *json.Decoder
	err := openOn(ctx, m, func(ctx context.Context) (uint64, error) {
		body, err := p.open(ctx, "GET", path, "")
		if err != nil {
			return 0, err
		}
		replies = json.NewDecoder(body)
		var first pythonReply
		err = replies.Decode(&first)
		return first.Member, err
	})
	return replies, err
}

func (p pythonClient) startWatch(ctx context.Context, m *machine, l *load, kind string) error {
	replies, err := p.stream(ctx, m, "/watch/"+kind)
	if err != nil {
		return err
	}
	record := l.addWatch(kind+" on "+m.name, allKeys)
	go func() {
		for {
			var reply pythonReply
			switch err := replies.Decode(&reply); {
			case err != nil:
				return
			case reply.Error != "":
				l.onWatchEnded(reply.Error)
			case reply.Revision != 0:
				record(reply.event)
			}
		}
	}()
	return nil
}

func (p pythonClient) startSession(ctx context.Context, m *machine, l *load) error {
	lease, err := m.admin.Grant(ctx, int64(sessionTTL.Seconds()))
	if err != nil {
		return err
	}
	replies, err := p.stream(ctx, m, fmt.Sprintf("/session/%d/%d", lease.ID, lease.TTL))
	if err != nil {
		return err
	}
	l.recordSession(lease.ID, true)
	go func() {
		for replies.Decode(&pythonReply{}) == nil {
		}
		l.recordSession(lease.ID, false)
	}()
	return nil
}
