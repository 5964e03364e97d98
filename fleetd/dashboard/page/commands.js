// What can be done to a row, each with the command that does the same.
import { getJson, pause, request } from './api.js';
import { byId, h, patch } from './dom.js';
import { capitalized, quoted } from './format.js';
import { enginePath, has, keyOf, machineOf, model, unitPath } from './model.js';
import { commandLine, section, showDialog } from './widgets.js';

export const tool = name => (model.summary.cluster ? `rmachine ${name} --cluster ${model.summary.cluster}` : name);

function docker(row) {
  const machine = machineOf(row),
    name = quoted(machine?.name ?? '');
  return machine?.facts.Driver ? `docker $(rmachine config ${name})` : `${tool('fleetctl')} ssh ${name} docker`;
}

/** The command that shows the same, for each tab of a row's panel. */
export function commandsOf(row) {
  const name = quoted(row.name),
    fleet = verb => `${tool('fleetctl')} ${verb} ${name}`;
  const engine = verb => `${docker(row)} ${verb} ${name}`;
  switch (row.kind) {
    case 'unit':
      return { summary: fleet('why'), log: row.on.length > 0 && fleet('journal -f'), file: fleet('cat') };
    case 'container':
      return { summary: engine('inspect'), log: engine('logs -f'), file: engine('inspect') };
    case 'service':
      return {
        summary: engine('service ps --no-trunc'),
        log: engine('service logs -f'),
        file: engine('service inspect'),
      };
    case 'stack':
      return { summary: engine('stack services') };
    case 'project':
      return { summary: `${docker(row)} compose -p ${name} ps -a` };
    case 'machine':
      return {
        summary: row.facts.Driver ? `rmachine ssh ${name}` : fleet('ssh'),
        log: has(row, 'console') && `rmachine logs -f ${name}`,
      };
    case 'pod': {
      const [namespace, pod] = row.name.split('/').map(quoted);
      return { summary: `kubectl --context rmachine-${model.summary.cluster} describe -n ${namespace} pod ${pod}` };
    }
    case 'node':
      return { summary: `kubectl --context rmachine-${model.summary.cluster} describe node ${name}` };
    case 'volume':
      return { summary: `rmachine volume ls${model.summary.cluster ? ` --cluster ${model.summary.cluster}` : ''}` };
    case 'kubernetes':
      return { summary: tool('status') };
    default:
      return { summary: `${tool('kvctl')} endpoint status` };
  }
}

/** An action is {verb, command(value), run(value)}, with field() for the input of its value. */
export function actionsOf(row) {
  const name = quoted(row.name);
  const action = (program, verb, path, method, body) => ({
    verb,
    command: () => `${program} ${verb} ${name}`,
    run: () => request(path, { method, body: JSON.stringify(body) }),
  });
  if (row.kind === 'unit' && row.state !== 'template') {
    const set = (verb, desiredState) =>
      action(tool('fleetctl'), verb, unitPath('units', row), 'PUT', { desiredState });
    const start = set('start', 'launched'),
      stop = set('stop', 'loaded');
    if (row.facts['Desired state'] !== 'launched') return [start];
    const restart = { ...set('restart'), run: () => stop.run().then(() => untilStopped(row).finally(start.run)) };
    return row.on.length === 1 ? [restart, stop] : [stop];
  }
  if (row.kind === 'container' && !has(row, 'managed') && row.health !== 'stale') {
    const post = verb => action(docker(row), verb, `${enginePath(row)}/${verb}`, 'POST');
    const remove = { ...action(docker(row), 'rm', enginePath(row), 'DELETE'), verb: 'remove' };
    if (has(row, 'started')) return [post('restart'), post('stop')];
    return row.state === 'dead' ? [remove] : [post('start'), remove];
  }
  if (row.kind === 'machine' && row.cure)
    return [action('rmachine', row.cure, `api/machine/${keyOf(row)}/${row.cure}`, 'POST')];
  if (has(row, 'member') && !['lost', 'stopped', 'paused'].includes(row.state)) {
    const [verb, method] = has(row, 'draining') ? ['undrain', 'DELETE'] : ['drain', 'PUT'];
    return [action(tool('fleetctl'), verb, `/fleet/v1/drain/${keyOf(row)}`, method)];
  }
  return row.facts.Replicas ? [scaleAction(row)] : [];
}

async function untilStopped(row) {
  for (const deadline = Date.now() + 120_000; Date.now() < deadline; await pause(250)) {
    const { reports } = await getJson(unitPath('why', row));
    if (reports.every(report => report.outcome === 'loaded')) return;
  }
  throw new Error('it did not stop within two minutes');
}

const scaleAction = row => ({
  verb: 'scale',
  field: () =>
    h('label', 'Replicas', h('input', { type: 'number', min: 0, required: '', value: row.facts.Replicas })),
  command: (count = row.facts.Replicas) => `${docker(row)} service scale ${quoted(`${row.name}=${count}`)}`,
  async run(count) {
    const { Spec, Version } = await getJson(enginePath(row));
    Spec.Mode.Replicated.Replicas = Number(count);
    await request(`${enginePath(row)}/update?version=${Version.Index}`, {
      method: 'POST',
      body: JSON.stringify(Spec),
    });
  },
});

/** `cure` is the verb of the one that stands out. */
export function actionButtons(name, actions, cure) {
  const button = action =>
    h(
      action.verb === cure ? 'button.primary' : 'button',
      { onclick: () => confirmAction(name, action) },
      capitalized(action.verb),
    );
  return model.access === 'write' && h('div.buttons', actions.map(button));
}

/** What mends a row: a button where changes are allowed, otherwise the command. */
export function cureOf(row) {
  const actions = actionsOf(row),
    cure = actions.find(action => action.verb === row.cure);
  if (!cure) return null;
  const offered = actions.filter(action => action === cure || action.verb === 'remove');
  return h('div.cure', actionButtons(row.name, offered, row.cure) || commandLine(cure.command()));
}

export const commandSection = (first, actions) =>
  section('Command line', [first, ...actions.map(action => action.command())].map(commandLine));

function confirmAction(name, { verb, field, command, run }) {
  const label = field?.(),
    input = label?.lastChild;
  const line = h('div', commandLine(command(input?.value))),
    failure = h('p.error', { role: 'alert' });
  input?.addEventListener('input', () => patch(line, commandLine(command(input.value))));
  const onclick = async ({ target }) => {
    if (input && !input.reportValidity()) return;
    target.disabled = true;
    try {
      await run(input?.value);
      if (target.isConnected) byId('dialog').close();
    } catch (error) {
      failure.textContent = `Could not ${verb} it: ${error.message}`;
      target.disabled = false;
    }
  };
  showDialog(
    `${capitalized(verb)} ${name}?`,
    [label, line, failure],
    h('button.primary', { onclick }, capitalized(verb)),
  );
}
