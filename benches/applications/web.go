// Requests to the programs that speak HTTP.

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

type web struct {
	client *http.Client
	base   string
	// The result of a login, if the server requires one.
	token string
}

func (c *cluster) web(base string) web {
	transport := &http.Transport{TLSClientConfig: c.tls, MaxIdleConnsPerHost: 16}
	return web{client: &http.Client{Transport: transport}, base: base}
}

// Returns the body of a successful response, which ends with the context.
func (w web) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, w.base+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if w.token != "" {
		request.Header.Set("Authorization", w.token)
	}
	response, err := w.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s: %s", response.Status, text)
	}
	return response.Body, nil
}

func (w web) fetch(ctx context.Context, method, path, body string) ([]byte, error) {
	response, err := w.open(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(response)
}

func (w web) waitFor(ctx context.Context, path string) error {
	return waitFor(ctx, w.base+path, func(ctx context.Context) error {
		_, err := w.fetch(ctx, "GET", path, "")
		return err
	})
}
