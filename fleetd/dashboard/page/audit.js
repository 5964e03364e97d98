// The audit log, which only an administrator's certificate opens.
import { getJson, resource } from './api.js';
import { compose, derived, h } from './dom.js';
import { clock } from './format.js';
import { pageTitle } from './lists.js';
import { table } from './table.js';

const AUDIT_INTERVAL = 10_000;

export function auditView(signal) {
  const log = resource(async () =>
    (await getJson('/fleet/v1/access/audit', signal)).map((entry, id) => ({ ...entry, id })).reverse(),
  );
  const current = () => log(Math.floor(Date.now() / AUDIT_INTERVAL));
  const columns = [
    ['Time', '.time.muted', entry => clock(entry.time / 1000)],
    ['User', '.medium', entry => entry.user],
    ['From', '.medium.third', entry => entry.source],
    ['Action', '', ({ action, refusal }) => h('span', { title: action }, refusal && 'refused: ', action)],
    ['Details', '.second', ({ details }) => h('span', { title: details }, details)],
    ['Outcome', '.second', ({ refusal, outcome }) => h('span', { title: refusal ?? outcome }, refusal ?? outcome)],
  ];
  return compose(
    derived(() => pageTitle('Audit', current().error ?? 'Changes, logins and refusals, newest first')),
    table('Audit', columns, () => current().value ?? [], 'The log begins with the cluster’s first user.'),
  );
}
