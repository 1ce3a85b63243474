'use strict';
// Makes the buttons call the node's routes. A page of jobs reads its list again only after a click, since that could
// search a whole queue. The page of a service also has page.js, which keeps it current.
const base = location.origin + location.pathname; // fetch refuses a URL with a login
const isLive = !document.getElementById('queue');
const requestTimeout = 15000; // ms; longer than the node waits for the cluster

// call returns why the request failed, or '' if it succeeded.
async function call({ method, route, force }) {
	try {
		// A redirect to a login must not count as success. Without a referrer, some browsers send no Origin either.
		const response = await fetch(new URL(route, base),
			{ method, redirect: 'manual', referrerPolicy: 'same-origin', signal: AbortSignal.timeout(requestTimeout) });
		if (response.status === 204) return '';
		const p = await response.json().catch(() => null);
		if (p?.code === 'no-item' || p?.code === 'job-gone') return 'Not done: the job has finished, or somebody else has handled it.';
		if (p?.what) return `Failed: ${p.what}: ${p.why}. Next: ${force ? p.do.replace('force the drain', () => `force the drain: ${force}`) : p.do}`;
		return `Unexpected response (${response.status || 'a redirect'}). Load this page again, and log in if it asks you to.`;
	} catch {
		return 'No response, so the outcome is unknown. Load this page again to find out.';
	}
}

const rowsOf = page => [...page.querySelectorAll('#jobs tbody tr')];
const hasButton = (row, route) => [...row.querySelectorAll('button')].some(b => b.dataset.route === route);
const jobOf = row => row.querySelector('th a').getAttribute('href');

// refreshRows updates all rows in their places, since a click also affects dependent jobs. It reports whether it could.
async function refreshRows() {
	let page;
	try {
		const response = await fetch(base + location.search, { cache: 'no-store', redirect: 'manual', signal: AbortSignal.timeout(requestTimeout) });
		page = new DOMParser().parseFromString(await response.text(), 'text/html');
	} catch {
		return false;
	}
	if (!page.getElementById('queue') || page.querySelector('#jobs > p.bad')) return false;
	document.querySelector('header').replaceWith(page.querySelector('header'));
	const schedule = page.getElementById('schedule');
	if (schedule) document.getElementById('schedule')?.replaceWith(schedule);
	const current = new Map(rowsOf(page).map(row => [jobOf(row), row]));
	for (const row of rowsOf(document)) {
		const status = row.querySelector('[role=status]'), now = current.get(jobOf(row));
		if (now) row.replaceChildren(...now.children); else clearRow(row, 'no longer listed');
		if (status) row.lastElementChild.append(status);
		if (status?.dataset.undone && hasButton(row, status.dataset.route)) status.textContent = status.dataset.undone;
	}
	return true;
}

// clearRow leaves only the name of a job whose state is not known.
function clearRow(row, state) {
	for (const cell of row.querySelectorAll('td')) {
		cell.className = '';
		cell.textContent = cell.dataset.head === 'State' ? state : '';
	}
}

function report(status, text, failed) {
	status.className = failed ? 'bad' : '';
	status.textContent = text;
}

// The results of a service's buttons, by the name of their row. Each is shown in that row, so it covers nothing.
const outcomes = new Map();
const minFailureTime = 10000; // ms to read a failure, although the page has changed
const nameOf = row => row.querySelector('th').textContent;

// stateOf returns what a result is about: the connection, the headline, and the instances' health and drains.
const stateOf = page => lost.hidden + [...page.querySelectorAll('h1, #instances :is(th, [data-head=Health], [data-head=Drained]) > bdi')]
	.map(e => e.textContent).join('\n');

// showOutcomes adds the results to a page, and forgets the outdated ones.
function showOutcomes(page) {
	const section = page.getElementById('instances');
	for (const [name, o] of outcomes) {
		if (o.state && o.state !== stateOf(page) && Date.now() >= o.shownUntil) outcomes.delete(name);
	}
	page.querySelectorAll('.outcome').forEach(e => { if (!outcomes.has(e.dataset.row)) e.remove(); });
	for (const [name, o] of section ? outcomes : []) {
		const row = [...section.querySelectorAll('tbody tr')].find(row => nameOf(row) === name);
		const box = [...section.querySelectorAll('.outcome')].find(e => e.dataset.row === name) ??
			(row?.lastElementChild ?? section).appendChild(newOutcome(page, name));
		report(box.firstElementChild, o.text, o.failed);
		box.lastElementChild.hidden = !o.state;
		const button = row?.querySelector('.buttons button');
		if (button) button.ariaDisabled = o.state ? null : 'true'; // a disabled button would lose the focus
	}
}

function newOutcome(page, name) {
	const box = page.createElement('small');
	box.className = 'outcome';
	box.dataset.row = name;
	box.appendChild(page.createElement('span')).setAttribute('role', 'status');
	box.appendChild(page.createElement('button')).textContent = 'Close';
	return box;
}

async function pressLive(button) {
	const action = { ...button.dataset }, o = { text: 'Waiting for the node…' };
	outcomes.set(nameOf(button.closest('tr')), o);
	showOutcomes(document);
	const failure = await call(action);
	Object.assign(o, { text: failure || action.done, failed: failure !== '' });
	if (failure) showOutcomes(document); // the refresh may take as long again
	await refresh();
	Object.assign(o, { state: stateOf(document), shownUntil: failure ? Date.now() + minFailureTime : 0 });
	showOutcomes(document);
}

async function pressInJobs(button) {
	const { route, done, undone } = button.dataset;
	const row = button.closest('tr'), buttons = [...button.parentElement.children];
	const status = row.querySelector('[role=status]') ?? row.lastElementChild.appendChild(document.createElement('small'));
	buttons.forEach(b => { b.disabled = true; });
	status.setAttribute('role', 'status');
	status.dataset.undone = '';
	report(status, 'Waiting for the node…');
	const failure = await call(button.dataset);
	if (failure) report(status, failure, true); // the refresh may take as long again
	if (!await refreshRows() && !failure) clearRow(row, 'changed');
	row.lastElementChild.append(status);
	buttons.forEach(b => { b.disabled = false; });
	if (failure) return;
	Object.assign(status.dataset, { route, undone });
	report(status, undone && hasButton(row, route) ? undone : done);
}

if (isLive) decorate = showOutcomes;
document.documentElement.classList.add('scripted');
document.addEventListener('click', event => {
	const closed = event.target.closest('.outcome button')?.parentElement;
	if (closed) {
		outcomes.delete(closed.dataset.row);
		closed.parentElement.querySelector('.buttons button')?.focus();
		closed.remove();
	}
	const button = event.target.closest('.buttons button');
	if (!button || button.ariaDisabled) return;
	if (button.dataset.question && !confirm(button.dataset.question)) return;
	(isLive ? pressLive : pressInJobs)(button);
});
