package redis

import "time"

// springScripts returns the scripts of Spring Cloud Gateway by their SHA-1.
func springScripts() map[string]*script {
	s := &script{library: "Spring Cloud Gateway", keys: 2, least: 4, read: readSpring, reply: replySpring}
	return map[string]*script{
		"9d491aea731237273f4274f9ed9660b432b23791": s, // 3.0.0
		"76a566c51f92d8f643d16e0ef0101663d5380dba": s, // 3.1.9
		"775635cca91092477cbcee85fd800accb6adc4b2": s, // 4.1.5
		"0ad5736ed1c04aae6ec194376c784b89b8c08a7a": s, // 5.0.0
	}
}

// readSpring reads the arguments of Spring Cloud Gateway: tokens per second, burst, the time or nothing, cost. The
// second key is not needed; in Redis it holds a time.
func readSpring(a *ask, key []byte, args [][]byte) error {
	var numbers [3]int64
	if err := parseNumbers(numbers[:], args[0], args[1], args[3]); err != nil {
		return err
	}
	rate, burst, cost := numbers[0], numbers[1], numbers[2]
	a.setRequest(key, rateOf(rate, time.Second, burst), cost)
	return nil
}

// replySpring appends 1 if the request is admitted or 0 if not, and the remaining tokens.
func replySpring(w *writer, a *ask) {
	w.array(2)
	allowed := int64(0)
	if a.isAdmitted() {
		allowed = 1
	}
	w.integer(allowed)
	if a.Decision.Degraded {
		w.integer(-1) // the library's own value for an unknown number
		return
	}
	w.integer(a.Decision.Remaining)
}
