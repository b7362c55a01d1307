package redis

import "time"

// Timeouts of a stopped connection.
const (
	// partingWait is how long the client has to send nothing before the connection ends. So a whole pipeline is answered.
	partingWait = 20 * time.Millisecond

	// partingMost is how long after the stop commands are read.
	partingMost = 250 * time.Millisecond

	// readAnswersMost is how long after the stop the client may take to read its answers.
	readAnswersMost = 3 * time.Second
)

// stop ends the connection after the commands that are on their way are answered.
func (c *conn) stop() {
	c.mu.Lock()
	c.stopped, c.stopAt = true, time.Now()
	_ = c.net.SetWriteDeadline(c.stopAt.Add(readAnswersMost)) // if the connection is closed, the next write fails
	c.mu.Unlock()
	c.setReadDeadline(time.Time{})
}

// cut ends the connection at once.
func (c *conn) cut() {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.net.Close()
}

func (c *conn) isStopped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopped
}

// setReadDeadline sets the deadline of reads. If the connection was stopped, it is partingWait from now instead.
func (c *conn) setReadDeadline(until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopped {
		until = c.partingDeadline(partingMost)
	}
	_ = c.net.SetReadDeadline(until) // if the connection is closed, the next read fails
}

// partingDeadline returns the time partingWait from now, but no later than the given duration after the stop. The caller holds mu.
func (c *conn) partingDeadline(longest time.Duration) time.Time {
	return c.stopAt.Add(min(time.Since(c.stopAt)+partingWait, longest))
}

// discardInput reads and drops commands until the client of a stopped connection sends no more. If a socket is closed with unread
// data, the system resets the connection and drops the answers that the client has not read yet.
func (c *conn) discardInput() {
	if !c.isStopped() {
		return
	}
	for scrap, err := make([]byte, 16<<10), error(nil); err == nil; {
		c.mu.Lock()
		err = c.net.SetReadDeadline(c.partingDeadline(readAnswersMost))
		c.mu.Unlock()
		if err == nil {
			_, err = c.reader.from.Read(scrap)
		}
	}
}
