// SPDX-License-Identifier: Apache-2.0

package password

import (
	"crypto/hmac"
	"crypto/md5" //nolint:gosec // what old databases have
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

const (
	scram = "SCRAM-SHA-256$"
	// maxIterations limits the cost of a comparison; the default of Postgres is 4096.
	maxIterations = 1 << 20
)

// Verifier is what Postgres stores for a SCRAM password.
func Verifier(password string, iterations int) string {
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // it never fails
	return verifier(password, salt, iterations)
}

func verifier(password string, salt []byte, iterations int) string {
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		panic(fmt.Sprintf("password: %v", err)) // only for lengths that we do not ask for
	}
	mac := func(text string) []byte {
		h := hmac.New(sha256.New, salted)
		h.Write([]byte(text))
		return h.Sum(nil)
	}
	stored := sha256.Sum256(mac("Client Key"))
	b64 := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s%d:%s$%s:%s", scram, iterations, b64(salt), b64(stored[:]), b64(mac("Server Key")))
}

// Matches reports whether a role's stored verifier or hash is that of this password.
func Matches(stored, user, password string) bool {
	if strings.HasPrefix(stored, "md5") {
		sum := md5.Sum([]byte(password + user)) //nolint:gosec // as above
		return constantTimeEqual(stored, "md5"+hex.EncodeToString(sum[:]))
	}
	rest, ok := strings.CutPrefix(stored, scram)
	count, rest, _ := strings.Cut(rest, ":")
	b64, _, _ := strings.Cut(rest, "$")
	iterations, errN := strconv.Atoi(count)
	salt, errS := base64.StdEncoding.DecodeString(b64)
	return ok && errN == nil && errS == nil && iterations > 0 && iterations <= maxIterations && constantTimeEqual(stored, verifier(password, salt, iterations))
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

// FromEnv returns the password that initdb takes from POSTGRES_PASSWORD: its first line. It returns "" for a non-ASCII
// password, which cannot be compared because Postgres applies SASLprep.
func FromEnv(value string) string {
	line, _, _ := strings.Cut(value, "\n")
	line = strings.TrimRight(line, "\r")
	if strings.ContainsFunc(line, func(r rune) bool { return r >= 0x80 }) {
		return ""
	}
	return line
}
