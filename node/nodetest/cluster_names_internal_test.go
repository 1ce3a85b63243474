package nodetest

// Exchange swaps the addresses of two stopped machines of a ClusterByName.
func (m *Machines) Exchange(i, j int) {
	a, b := &m.at(i).cfg, &m.at(j).cfg
	a.Listen, b.Listen = b.Listen, a.Listen
	m.dns.mu.Lock()
	defer m.dns.mu.Unlock()
	m.dns.hosts[a.Name], m.dns.hosts[b.Name] = m.dns.hosts[b.Name], m.dns.hosts[a.Name]
}
