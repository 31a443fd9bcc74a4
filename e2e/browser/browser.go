// SPDX-License-Identifier: Apache-2.0

package browser

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
)

// launchScript connects the DevTools protocol, which uses file descriptors 3 and 4, to stdin and stdout.
// Chrome has no such pipe with its default profile.
const launchScript = `browser=chromium-headless-shell
	command -v $browser >/dev/null || browser="google-chrome --headless --user-data-dir=$(mktemp -d)"
	exec $browser --no-sandbox --disable-gpu --disable-dev-shm-usage --remote-debugging-pipe \
	--no-proxy-server --disable-background-networking --hide-scrollbars --window-size=400,900 3<&0 4>&1 </dev/null >/dev/null 2>&1`

// Page is one open page.
type Page struct {
	in      io.Writer
	out     *bufio.Reader
	lastID  int
	session string
}

// Open loads a URL in a browser that ends with ctx. prefix precedes the command: `docker exec -i NAME` for a browser in
// a container.
func Open(ctx context.Context, url string, prefix ...string) (*Page, error) {
	line := append(prefix, "sh", "-c", launchScript)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		return nil, fmt.Errorf("start the browser: %w", err)
	}
	go func() { _ = cmd.Wait() }() // its exit shows as EOF on the pipes
	p := &Page{in: in, out: bufio.NewReader(out)}
	var made struct{ TargetID, SessionID string }
	err := p.call("Target.createTarget", map[string]any{"url": url}, &made)
	if err == nil {
		err = p.call("Target.attachToTarget", map[string]any{"targetId": made.TargetID, "flatten": true}, &made)
	}
	p.session = made.SessionID
	return p, err
}

// call sends a command and waits for its response. Both are NUL-terminated JSON.
func (p *Page) call(method string, params map[string]any, into any) error {
	p.lastID++
	b, err := json.Marshal(map[string]any{"id": p.lastID, "method": method, "params": params, "sessionId": p.session})
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	if _, err := p.in.Write(append(b, 0)); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	for {
		b, err := p.out.ReadBytes(0)
		if err != nil {
			return fmt.Errorf("%s: the browser has ended: %w", method, err)
		}
		var answer struct {
			ID     int
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		if err := json.Unmarshal(b[:len(b)-1], &answer); err != nil {
			return fmt.Errorf("%s: %w", method, err)
		}
		switch {
		case answer.ID != p.lastID: // an event
		case answer.Error != nil:
			return fmt.Errorf("%s: %s", method, answer.Error.Message)
		default:
			return json.Unmarshal(answer.Result, into)
		}
	}
}

// Eval evaluates JavaScript in the page, and returns its value as text.
func (p *Page) Eval(js string) (string, error) {
	var out struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Text string }
	}
	if err := p.call("Runtime.evaluate", map[string]any{"expression": js, "returnByValue": true}, &out); err != nil {
		return "", err
	}
	if out.ExceptionDetails != nil {
		return "", fmt.Errorf("evaluate %s: %s", js, out.ExceptionDetails.Text)
	}
	return fmt.Sprint(out.Result.Value), nil
}

// Screenshot gives the window a width and the scheme "light" or "dark", and returns the whole page as a PNG.
func (p *Page) Screenshot(width int, scheme string) ([]byte, error) {
	var out struct{ Data []byte }
	err := errors.Join(
		p.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 700, "deviceScaleFactor": 1, "mobile": false}, &out),
		p.call("Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}}, &out),
		p.call("Page.captureScreenshot", map[string]any{"captureBeyondViewport": true}, &out))
	return out.Data, err
}
