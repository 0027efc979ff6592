// Drives the applications in Node, Java and Python. Each is a program with the arguments ENDPOINTS
// and PASSWORD, which is empty without authentication.
//
// A program reads lines `CALL CLIENT METHOD [KEY [VALUE]]`, and runs them concurrently. A new
// number CLIENT opens a client, and METHOD is one of the interface `application`. The program
// answers with `CALL ok [MEMBER]` or `CALL error TEXT`.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

type program struct {
	input io.Writer
	// The last number of a call or client.
	number atomic.Int64
	// The channel for the answer to each call, by its number.
	waiting sync.Map
}

func startProgram(name string, command *exec.Cmd, abort func(error)) (*program, error) {
	input, inputErr := command.StdinPipe()
	output, outputErr := command.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, spawn(name, command)); err != nil {
		return nil, err
	}
	p := &program{input: input}
	go func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			number, answer, _ := strings.Cut(lines.Text(), " ")
			if answers, isKnown := p.waiting.LoadAndDelete(number); isKnown {
				answers.(chan string) <- answer
			}
		}
		abort(fmt.Errorf("%s has ended: see %s", name, logPath(name+".log")))
	}()
	return p, nil
}

func (p *program) open(context.Context) (application, error) {
	return programClient{p, p.number.Add(1)}, nil
}

type programClient struct {
	*program
	client int64
}

// Returns what follows "ok" in the answer.
func (p programClient) call(ctx context.Context, words ...string) (string, error) {
	number, answers := fmt.Sprint(p.number.Add(1)), make(chan string, 1)
	p.waiting.Store(number, answers)
	if _, err := fmt.Fprintln(p.input, number, p.client, strings.Join(words, " ")); err != nil {
		return "", err
	}
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case answer := <-answers:
		status, text, _ := strings.Cut(answer, " ")
		if status != "ok" {
			return "", errors.New(text)
		}
		return text, nil
	}
}

func parseMember(text string, err error) (uint64, error) {
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(text, 10, 64)
}

func errorOf(_ string, err error) error { return err }

func (p programClient) get(ctx context.Context, key string) (uint64, error) {
	return parseMember(p.call(ctx, "get", key))
}

func (p programClient) put(ctx context.Context, key, value string) error {
	return errorOf(p.call(ctx, "put", key, value))
}

func (p programClient) increment(ctx context.Context, key string) error {
	return errorOf(p.call(ctx, "increment", key))
}

func (p programClient) lock(ctx context.Context, name string) error {
	return errorOf(p.call(ctx, "lock", name))
}

// Only a library that `sharesRenewals` has this method.
func openRenewals(a application, ctx context.Context, _ string) (uint64, error) {
	return parseMember(a.(programClient).call(ctx, "open_renewals"))
}

func (p programClient) unlock(ctx context.Context, name string) error {
	return errorOf(p.call(ctx, "unlock", name))
}

func (p programClient) watch(ctx context.Context, key string) (uint64, error) {
	return parseMember(p.call(ctx, "watch", key))
}

func (p programClient) awaitEvent(ctx context.Context) error {
	return errorOf(p.call(ctx, "await_event"))
}
