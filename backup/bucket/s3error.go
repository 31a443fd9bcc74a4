// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// responseError is the no of a store.
type responseError struct {
	XMLName xml.Name `xml:"Error"`
	Code    string
	Message string
	Region  string

	call   string
	status int
	advice string
}

func (f *responseError) Error() string {
	text := f.Code + " on " + f.call
	if f.Message != "" {
		text += ": " + strings.TrimSuffix(strings.Join(strings.Fields(f.Message), " "), ".")
	}
	if f.advice != "" {
		text += " (" + f.advice + ")"
	}
	return text
}

// readError reads an answer that is no success.
func (s *s3Bucket) readError(c call, answer *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	_ = answer.Body.Close()
	f := &responseError{}
	if xml.Unmarshal(text, f) != nil || f.Code == "" { // HEAD, or no store
		f = &responseError{Code: strings.ReplaceAll(answer.Status, "\n", " ")}
	}
	f.call, f.status = c.name, answer.StatusCode
	f.Message = f.Message[:min(len(f.Message), 500)]
	if f.Region == "" {
		f.Region = answer.Header.Get("X-Amz-Bucket-Region")
	}
	f.advice = s.advise(f, answer.Header.Get("Date"))
	return f
}

// advise says what an operator can do about it.
func (s *s3Bucket) advise(f *responseError, date string) string {
	host := s.loc.host("")
	switch f.Code {
	case "InvalidAccessKeyId":
		return host + " does not know this AWS_ACCESS_KEY_ID"
	case "SignatureDoesNotMatch":
		return "AWS_SECRET_ACCESS_KEY does not belong to AWS_ACCESS_KEY_ID"
	case "ExpiredToken", "InvalidToken":
		return "the credentials were for a while, and that is over"
	case "AccessDenied", "403 Forbidden":
		return "the key needs the rights to get, put, list and delete objects"
	case "NoSuchBucket":
		return fmt.Sprintf("make bucket %s on %s first", s.loc.bucket, host)
	case "RequestTimeTooSkewed":
		there, err := http.ParseTime(date)
		if err != nil {
			return "this machine's clock is wrong"
		}
		ahead, word := time.Since(there), "ahead"
		if ahead < 0 {
			ahead, word = -ahead, "behind"
		}
		return fmt.Sprintf("this machine's clock is %.0f min %s", ahead.Minutes(), word)
	}
	if f.Region != "" && s.loc.region != "" && f.Region != s.loc.region {
		return "write region=" + f.Region + " in the address"
	}
	if f.status/100 == 3 || f.status == http.StatusNotFound && f.Code != "NoSuchKey" && f.Code != "NoSuchUpload" {
		return "is endpoint=" + host + " the address of an S3 store?"
	}
	return ""
}

// explainNetworkError says what is wrong with a connection, without the whole address of the request.
func (s *s3Bucket) explainNetworkError(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		err = u.Err
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("nothing came from or went to %s for %s: %w", s.loc.host(""), stallTimeout, err)
	case strings.Contains(err.Error(), "x509: certificate signed by unknown authority"):
		return fmt.Errorf("the authority of the certificate of %s is unknown here: mount its certificate, and name the file in SSL_CERT_FILE: %w", s.loc.host(""), err)
	case strings.Contains(err.Error(), "server gave HTTP response to HTTPS client"):
		return fmt.Errorf("%s has no TLS: write &tls=off in the address: %w", s.loc.host(""), err)
	}
	return err
}

// isRetryable says whether the same request may succeed in a moment.
func isRetryable(err error) bool {
	var f *responseError
	if errors.As(err, &f) {
		return f.status >= 500 && f.status != http.StatusNotImplemented || f.status == http.StatusTooManyRequests || f.status == http.StatusRequestTimeout ||
			f.Code == "RequestTimeout" || f.Code == "IncompleteBody" || f.Code == "ConditionalRequestConflict" || f.Code == "OperationAborted"
	}
	return !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) && !strings.Contains(err.Error(), "x509:")
}
