'use strict';
// Makes the buttons call the node's routes. A page of jobs reads its list again only after a click, since that could
// search a whole queue. A page with the element "outcome" also has page.js, which keeps it current.
const base = location.origin + location.pathname; // fetch refuses a URL with a login
const outcome = document.getElementById('outcome');
const requestTimeout = 15000; // ms; longer than the node waits for the cluster

// call returns why the request failed, or '' if it succeeded.
async function call(method, route) {
	try {
		// A redirect to a login must not count as success. Without a referrer, some browsers send no Origin either.
		const response = await fetch(new URL(route, base),
			{ method, redirect: 'manual', referrerPolicy: 'same-origin', signal: AbortSignal.timeout(requestTimeout) });
		if (response.status === 204) return '';
		const p = await response.json().catch(() => null);
		if (p?.code === 'no-item' || p?.code === 'job-gone') return 'Not done: the job has finished, or somebody else has handled it.';
		if (p?.what) return `Failed: ${p.what}: ${p.why}. Next: ${p.do}.`;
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

document.documentElement.classList.add('scripted');
document.addEventListener('click', async event => {
	const button = event.target.closest('.buttons button');
	if (!button) return;
	const { method, route, question, done, undone } = button.dataset;
	if (question && !confirm(question)) return;
	const row = button.closest('tr'), buttons = [...button.parentElement.children];
	const status = outcome ?? row.querySelector('[role=status]') ?? row.lastElementChild.appendChild(document.createElement('small'));
	buttons.forEach(b => { b.disabled = true; });
	status.setAttribute('role', 'status');
	status.dataset.undone = '';
	report(status, 'Waiting for the node…');
	const failure = await call(method, route);
	if (failure) report(status, failure, true); // the refresh may take as long again
	if (outcome) {
		await refresh();
	} else {
		if (!await refreshRows() && !failure) clearRow(row, 'changed');
		row.lastElementChild.append(status);
	}
	buttons.forEach(b => { b.disabled = false; });
	if (failure) return;
	Object.assign(status.dataset, { route, undone });
	report(status, undone && hasButton(row, route) ? undone : done);
});
