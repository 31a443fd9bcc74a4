// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
)

// An S3 error decides three things: whether an object is really missing, whether a retry can help, and what the
// operator should change. minio-go's errors do not suffice for that, since it guesses a code when a proxy or another
// kind of server has answered. So they are corrected here by what the attempt, one try of a request, has seen on the
// wire.

var (
	errNotS3     = errors.New("the response is not that of an S3 server: check endpoint= in the address")
	errListStuck = errors.New("the listing is truncated and does not advance: try &list=1 or &list=2 in the address")
	errRejected  = errors.New("invalid request")
)

// responseError is an error response from the S3 server.
type responseError struct {
	Code, Message, Region string

	op     string
	status int
	advice string
}

func (f *responseError) Error() string {
	text := f.Code + " on " + f.op
	if f.Message != "" {
		text += ": " + strings.TrimSuffix(strings.Join(strings.Fields(f.Message), " "), ".")
	}
	if f.advice != "" {
		text += " (" + f.advice + ")"
	}
	return text
}

// translateError turns an error of minio-go into one that names the operation and the remedy.
func (s *s3Bucket) translateError(op string, a *attempt, err error) error {
	err = cmp.Or(a.err, err) // minio-go rewords some transport errors
	response, isResponse := errors.AsType[minio.ErrorResponse](err)
	_, badSyntax := errors.AsType[*xml.SyntaxError](err)
	switch {
	case errors.Is(err, errNotS3), errors.Is(err, errListStuck):
		return fmt.Errorf("%s on %s: %w", op, a.host, err)
	case badSyntax:
		return fmt.Errorf("%s on %s: %w (%w)", op, a.host, errNotS3, err)
	case a.status == 0 && a.err == nil && !isCanceled(err): // nothing was sent
		return fmt.Errorf("%s: %w: %w", op, errRejected, err)
	case !isResponse:
		return s.explainNetworkError(err)
	}
	e := &responseError{Code: response.Code, Message: response.Message, Region: response.Region, op: op, status: a.status}
	switch {
	case a.status/100 == 2: // a server that works for long sends 200 before it knows the outcome
		e.status, e.Code = http.StatusInternalServerError, cmp.Or(e.Code, "InternalError")
	case response.XMLName.Local == "" || e.Code == "":
		// No S3 error document, so minio-go has guessed the code. Its NoSuchKey for any 404 would end a recovery.
		e.Code, e.Message = strings.TrimSpace(fmt.Sprint(a.status, " ", http.StatusText(a.status))), ""
	}
	e.Message = e.Message[:min(len(e.Message), 500)]
	e.advice = s.advise(e, a.date)
	return e
}

// advise returns what an operator can do about an error response, or "".
func (s *s3Bucket) advise(f *responseError, date string) string {
	host := s.loc.host("")
	switch f.Code {
	case "InvalidAccessKeyId":
		return host + " does not know this AWS_ACCESS_KEY_ID"
	case "SignatureDoesNotMatch":
		return "AWS_SECRET_ACCESS_KEY does not belong to AWS_ACCESS_KEY_ID"
	case "ExpiredToken", "InvalidToken":
		return "the temporary credentials have expired"
	case "AccessDenied", "403 Forbidden":
		if f.op == "DeleteObject" {
			return "backups work without the permission to delete, but expired objects then stay in the bucket"
		}
		return "the key needs permission to get, put and list objects"
	case "NoSuchBucket":
		return fmt.Sprintf("create bucket %s on %s first", s.loc.bucket, host)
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
	if f.status/100 == 3 || (f.status == http.StatusNotFound && f.Code != "NoSuchKey" && f.Code != "NoSuchUpload") {
		return "is endpoint=" + host + " the address of an S3 store?"
	}
	return ""
}

// explainNetworkError adds the remedy to a connection error, and drops the URL of the request.
func (s *s3Bucket) explainNetworkError(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	record, _ := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("nothing came from or went to %s for %s: %w", s.loc.host(""), stallTimeout, err)
	case strings.Contains(err.Error(), "x509: certificate signed by unknown authority"):
		return fmt.Errorf("the certificate of %s is signed by an unknown authority: "+
			"mount its certificate, and name the file in SSL_CERT_FILE: %w", s.loc.host(""), err)
	case string(record.RecordHeader[:]) == "HTTP/":
		return fmt.Errorf("%s has no TLS: write &tls=off in the address: %w", s.loc.host(""), err)
	case isConnectionLost(err):
		return fmt.Errorf("%s closed the connection: %w", s.loc.host(""), err)
	}
	return err
}

// isConnectionLost knows the several errors of one event. Which one is returned depends on whether net/http's reader or
// its writer notices first.
func isConnectionLost(err error) bool {
	return slices.ContainsFunc([]error{syscall.ECONNRESET, syscall.EPIPE, net.ErrClosed, io.EOF, io.ErrUnexpectedEOF},
		func(kind error) bool { return errors.Is(err, kind) }) ||
		strings.Contains(err.Error(), "server closed idle connection") // net/http does not export it
}

// isRetryable reports whether the same request may succeed shortly.
func isRetryable(err error) bool {
	if e, ok := errors.AsType[*responseError](err); ok {
		switch e.Code {
		case "RequestTimeout", "IncompleteBody", "ConditionalRequestConflict", "OperationAborted":
			return true
		case "BadDigest", "XAmzContentSHA256Mismatch": // the payload was altered on its way
			return true
		}
		return (e.status >= 500 && e.status != http.StatusNotImplemented) ||
			e.status == http.StatusTooManyRequests || e.status == http.StatusRequestTimeout
	}
	permanent := errors.Is(err, errNotS3) || errors.Is(err, errListStuck) || errors.Is(err, errRejected)
	return !permanent && !isCanceled(err) && !strings.Contains(err.Error(), "x509:")
}

func isCanceled(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
