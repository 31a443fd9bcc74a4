// SPDX-License-Identifier: Apache-2.0

// Package machines simulates several hosts on one Linux box, each with its own network interface, PID namespace, disk
// and Docker daemon.
//
// Start with New in lab.go, which starts a switch and the machines. Lab.Docker is the environment that points a Docker
// client at a machine. faults.go has power cuts, shutdowns, network loss and replacement; each verifies its effect
// before it returns. Lab.On and Lab.In put a client on a machine or in one of its containers.
//
// A machine consists only of kernel namespaces, so it ends with the program that started it. Unlike real hosts, all
// share one clock, and a power cut does not lose unsynced writes.
package machines
