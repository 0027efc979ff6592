// An application that sends JSON over HTTP. It takes the next endpoint after each failure.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
)

type jsonApplication struct {
	endpoints []web
	failures  atomic.Int64
	lease     string
	// The key of each lock, by its name.
	lockKeys sync.Map
	// Gets nil for the first event of the watch, or the reason for its end.
	watched chan error
}

type fields map[string]any

// A jsonResponse has the fields of all responses that the application reads.
type jsonResponse struct {
	Header struct {
		Member uint64 `json:"member_id,string"`
	}
	Kvs []struct {
		Value    []byte
		Revision int64 `json:"mod_revision,string"`
	}
	Events              []any
	Key                 []byte
	ID, Token           string
	Succeeded, Canceled bool
	// Each message of a stream has one of these.
	Result *jsonResponse
	Error  any
}

func (s *story) openJSON(ctx context.Context) (application, error) {
	j := &jsonApplication{watched: make(chan error, 1)}
	for _, endpoint := range s.endpoints() {
		j.endpoints = append(j.endpoints, s.web(s.scheme()+endpoint))
	}
	if !s.hasPassword {
		return j, nil
	}
	login, err := j.call(ctx, "auth/authenticate", fields{"name": user, "password": s.password})
	for i := range j.endpoints {
		j.endpoints[i].token = login.Token
	}
	return j, err
}

func (j *jsonApplication) send(ctx context.Context, path string, f fields) (io.ReadCloser, error) {
	failures := j.failures.Load()
	text, _ := json.Marshal(f)
	body, err := j.endpoints[int(failures)%len(j.endpoints)].
		open(ctx, "POST", "/v3/"+path, string(text))
	if err != nil {
		// Calls that fail together move the application only once.
		j.failures.CompareAndSwap(failures, failures+1)
	}
	return body, err
}

func (j *jsonApplication) call(ctx context.Context, path string, f fields) (jsonResponse, error) {
	var response jsonResponse
	body, err := j.send(ctx, path, f)
	if err != nil {
		return response, err
	}
	defer body.Close()
	// Only a body that is read to its end leaves the connection open.
	text, err := io.ReadAll(body)
	err = cmp.Or(err, json.Unmarshal(text, &response))
	if response.Error != nil {
		err = fmt.Errorf("%v", response.Error)
	}
	return response, err
}

func (j *jsonApplication) get(ctx context.Context, key string) (uint64, error) {
	response, err := j.call(ctx, "kv/range", fields{"key": []byte(key)})
	return response.Header.Member, err
}

func (j *jsonApplication) put(ctx context.Context, key, value string) error {
	_, err := j.call(ctx, "kv/put", fields{"key": []byte(key), "value": []byte(value)})
	return err
}

func (j *jsonApplication) increment(ctx context.Context, key string) error {
	for {
		read, err := j.call(ctx, "kv/range", fields{"key": []byte(key)})
		count, revision := 0, int64(0)
		for _, kv := range read.Kvs {
			count, err = strconv.Atoi(string(kv.Value))
			revision = kv.Revision
		}
		if err := cmp.Or(err, sleep(ctx, thinkTime)); err != nil {
			return err
		}
		put := fields{"key": []byte(key), "value": []byte(strconv.Itoa(count + 1))}
		written, err := j.call(ctx, "kv/txn", fields{
			"compare": []fields{{"key": []byte(key), "target": "MOD", "mod_revision": revision}},
			"success": []fields{{"request_put": put}},
		})
		if err != nil || written.Succeeded {
			return err
		}
	}
}

func (j *jsonApplication) lock(ctx context.Context, name string) error {
	if j.lease == "" {
		granted, err := j.call(ctx, "lease/grant", fields{"TTL": lockTTL.Seconds()})
		if err != nil {
			return err
		}
		j.lease = granted.ID
		go j.keepAlive(ctx)
	}
	response, err := j.call(ctx, "lock/lock", fields{"name": []byte(name), "lease": j.lease})
	j.lockKeys.Store(name, response.Key)
	return err
}

// A renewal has a deadline, because another member may still renew the lease in time.
func (j *jsonApplication) keepAlive(ctx context.Context) {
	for pause := lockTTL / 3; sleep(ctx, pause) == nil; {
		attemptCtx, cancel := context.WithTimeout(ctx, lockTTL/3)
		pause = lockTTL / 3
		if _, err := j.call(attemptCtx, "lease/keepalive", fields{"ID": j.lease}); err != nil {
			pause = retryPause
		}
		cancel()
	}
}

func (j *jsonApplication) unlock(ctx context.Context, name string) error {
	key, _ := j.lockKeys.Load(name)
	_, err := j.call(ctx, "lock/unlock", fields{"key": key})
	return err
}

func (j *jsonApplication) watch(ctx context.Context, key string) (uint64, error) {
	body, err := j.send(ctx, "watch", fields{"create_request": fields{"key": []byte(key)}})
	if err != nil {
		return 0, err
	}
	messages := json.NewDecoder(body)
	created, err := readWatchResponse(messages)
	go func() {
		for {
			if response, err := readWatchResponse(messages); err != nil || response.Events != nil {
				j.watched <- err
				return
			}
		}
	}()
	return created.Header.Member, err
}

func readWatchResponse(messages *json.Decoder) (message jsonResponse, err error) {
	switch err := messages.Decode(&message); {
	case err != nil:
		return message, err
	case message.Result == nil:
		return message, fmt.Errorf("%v", message.Error)
	case message.Result.Canceled:
		return message, errors.New("the member has canceled the watch")
	}
	return *message.Result, nil
}

func (j *jsonApplication) awaitEvent(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-j.watched:
		return err
	}
}
