package nodetest

// Exchange gives two machines of a ClusterByName, which are down, each other's addresses.
func (m *Machines) Exchange(i, j int) {
	a, b := &m.at(i).cfg, &m.at(j).cfg
	a.Listen, b.Listen = b.Listen, a.Listen
	m.dns.mu.Lock()
	defer m.dns.mu.Unlock()
	m.dns.hosts[a.Name], m.dns.hosts[b.Name] = m.dns.hosts[b.Name], m.dns.hosts[a.Name]
}
