package cluster

import (
	"context"
	"time"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/gossip"
)

// versionInterval is how often the leader checks which commands the members support.
const versionInterval = time.Second

// raiseVersion is the leader's service that activates the next version of commands. All
// members must have supported that version for Config.UpgradeWait. This time starts again if a
// member is away or has an older program, or if another node becomes the leader.
func (m *Member) raiseVersion(term context.Context) {
	var since time.Time // since when all members support the next version; zero: some do not
	var next uint32
	for range service.Ticks(term, min(versionInterval, m.config.UpgradeWait)) {
		known := m.CommonVersion()
		switch {
		case known <= m.db.Version():
			since = time.Time{}
			continue
		case since.IsZero() || known != next:
			since, next = time.Now(), known
			continue
		case time.Since(since) < m.config.UpgradeWait:
			continue
		}
		if err := m.activate(term, next); err != nil {
			m.logger.Warn("a version of commands that all nodes know is not active yet", "version", next, "err", err)
			continue
		}
		m.logger.Info("all nodes know a newer version of commands, which is active from now on", "version", next)
	}
}

// activate raises the version, once all members know whether they can go back afterwards.
func (m *Member) activate(ctx context.Context, version uint32) error {
	if err := m.judgeCheckpoints(ctx); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return m.db.RaiseVersion(ctx, version)
}

// CommonVersion returns the highest version of commands that all members support. It returns 0 if
// gossip does not report every member as alive, or if another node leads.
func (m *Member) CommonVersion() uint32 {
	members, err := m.group.Members()
	if err != nil || m.mustLead() != nil {
		return 0
	}
	known := m.process.NewestVersion
	for _, peer := range members {
		if peer.ID == m.raftID {
			continue
		}
		heard, ok := m.gossip.Member(peer.ID)
		if !ok || heard.State != gossip.StateAlive {
			return 0
		}
		known = min(known, heard.Commands.Max)
	}
	return known
}
