// SPDX-License-Identifier: Apache-2.0

// Package browser drives headless Chromium. Open loads a page, and Eval runs JavaScript in it.
package browser
