// SPDX-License-Identifier: Apache-2.0

package starter

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"
)

// requestTimeout outlasts the stop of a node.
const requestTimeout = 5 * time.Minute

// docker is a client of the Engine API. It names no version, because all have these calls, and each daemon accepts only some.
type docker struct{ client *http.Client }

func newDocker(socket string) docker {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return docker{&http.Client{Transport: &http.Transport{DialContext: dial}, Timeout: requestTimeout}}
}

// call returns the body of a successful answer.
func (d docker) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://docker"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := d.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusBadRequest {
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, bytes.TrimSpace(answer))
	}
	return answer, err
}

func (d docker) get[T any](ctx context.Context, path string) (value T, err error) {
	answer, err := d.call(ctx, http.MethodGet, path, nil)
	if err == nil {
		err = json.Unmarshal(answer, &value)
	}
	return value, err
}

// find returns the IDs of a service's containers, without those of `docker compose run`.
func (d docker) find(ctx context.Context, project, service string) (ids []string, err error) {
	const label = "com.docker.compose."
	filters, _ := json.Marshal(map[string][]string{"label": {label + "project=" + project, label + "service=" + service, label + "oneoff=False"}}) // plain values
	found, err := d.get[[]struct{ ID string }](ctx, "/containers/json?all=true&filters="+url.QueryEscape(string(filters)))
	for _, c := range found {
		ids = append(ids, c.ID)
	}
	return ids, err
}

func (d docker) inspect(ctx context.Context, id string) (container, error) {
	return d.get[container](ctx, "/containers/"+id+"/json")
}

func (d docker) connect(ctx context.Context, id, network string, e endpoint) error {
	body, err := json.Marshal(struct {
		Container      string
		EndpointConfig endpoint
	}{id, e})
	if err == nil {
		_, err = d.call(ctx, http.MethodPost, "/networks/"+url.PathEscape(network)+"/connect", body)
	}
	return err
}

// restart also starts a container that does not run.
func (d docker) restart(ctx context.Context, id string) error {
	_, err := d.call(ctx, http.MethodPost, "/containers/"+id+"/restart", nil)
	return err
}
