// Command peers-go is a node of a system written in Go, for the comparison with quorate: hashicorp/raft with raft-wal. It
// answers questions on stdin until that closes. Answers begin with "= ", failures with "! "; logs go to stderr.
//
//	facts                               = leads=BOOLEAN term=N applied=N
//	load IN_FLIGHT BYTES WARM SECONDS   = ops=N seconds=S p50_us=... p99_us=... p999_us=... max_us=...
package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// patience is the timeout of a command, and of a node's start.
const patience = 30 * time.Second

// closePatience is the time limit for closing the node after stdin has closed. Then the process exits anyway.
const closePatience = 10 * time.Second

// node is one of a system's three nodes.
type node interface {
	leads() bool
	term() uint64
	// applied is the number of commands that its state machine has applied.
	applied() uint64
	// apply submits a command to this node, which must be the leader, and waits for the answer of its state machine.
	apply(command []byte) error
	close() error
}

// systems are started with the node's index, the addresses of all on loopback, and a directory of its own.
var systems = map[string]func(index int, addresses []string, dir string) (node, error){
	"hashicorp": startHashicorp,
}

func main() {
	if len(os.Args) != 6 || systems[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "peers-go hashicorp INDEX PORTS DIR FAST")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(system, index, ports, dir string) error {
	number, err := strconv.Atoi(index)
	if err != nil {
		return err
	}
	var addresses []string
	for _, node := range strings.Split(ports, ",") {
		addresses = append(addresses, "127.0.0.1:"+strings.Split(node, "/")[0])
	}
	node, err := systems[system](number, addresses, dir)
	if err != nil {
		return err
	}
	fmt.Printf("= pid=%d\n", os.Getpid())
	for question := range questions() {
		answer, err := answer(node, strings.Fields(question))
		if err != nil {
			answer = "! " + strings.ReplaceAll(err.Error(), "\n", " ")
		}
		fmt.Println(answer)
	}
	return node.close()
}

// questions are the lines of stdin, read in the background, so that its end is seen during a run, too.
func questions() <-chan string {
	lines := make(chan string, 16)
	go func() {
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
			lines <- in.Text()
		}
		close(lines)
		time.Sleep(closePatience)
		fmt.Fprintln(os.Stderr, "The node did not close in", closePatience)
		os.Exit(1)
	}()
	return lines
}

func answer(node node, words []string) (string, error) {
	switch {
	case len(words) == 1 && words[0] == "facts":
		return fmt.Sprintf("= leads=%t term=%d applied=%d", node.leads(), node.term(), node.applied()), nil
	case len(words) == 5 && words[0] == "load":
		var numbers [4]float64
		for i, word := range words[1:] {
			number, err := strconv.ParseFloat(word, 64)
			if err != nil {
				return "", err
			}
			numbers[i] = number
		}
		seconds := func(number float64) time.Duration { return time.Duration(number * float64(time.Second)) }
		return load(node, int(numbers[0]), int(numbers[1]), seconds(numbers[2]), seconds(numbers[3]))
	default:
		return "", fmt.Errorf("there is no question %v", words)
	}
}
