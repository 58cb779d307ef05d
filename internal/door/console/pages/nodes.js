// Nodes: the machines that store the files.
import { h, put, section, table, time, count, sh } from './dom.js'
import { get, post, mayAdmin } from './api.js'
import { button, every } from './page.js'
import { remedy } from './remedies.js'
import { ask, tell, toast } from './ask.js'

/** @param {HTMLElement} main @param {Place} _ @param {AbortSignal} signal */
export default async function open(main, _, signal) {
  const nodes = main.appendChild(h('div'))
  const look = async () => {
    const { nodes: known } = await get('status')
    put(nodes, known ? cluster(await get('cluster'), look) : alone(look))
  }
  await look()
  every(5, signal, look)
}

/** @param {Action} look */
function alone(look) {
  return section(
    'Nodes',
    h('p', 'This store is on one machine. The disks of others can serve it, too.'),
    mayAdmin() &&
      h(
        'div.row',
        button(
          'Make a cluster…',
          () =>
            ask({
              title: 'Make a cluster',
              label: 'Make it',
              text: 'Nothing stops, and your data stays where it is. Other machines can join then.',
              command: () => 'strake cluster init',
              go: () => post('cluster/init'),
            }),
          look,
        ),
      ),
  )
}

/** @param {Api.Cluster} cluster @param {Action} look */
function cluster({ nodes }, look) {
  return section(
    '',
    h('div.row.head', h('h2', 'Nodes'), mayAdmin() && button('Add a machine…', invite, look)),
    table(
      ['Node', 'State', 'Drives', 'Where', ''],
      nodes.map(n => [
        [
          h('b', n.name),
          n.home
            ? h('small', ' leader: changes the metadata')
            : n.role === 'witness'
              ? h('small', ' witness: only votes')
              : n.role === 'gateway'
                ? h('small', ' gateway: serves clients')
                : n.voter && h('small', ' voter: can take over'),
        ],
        [
          h(n.state === 'online' || n.idle ? 'span' : 'b.bad', n.state),
          n.duty && ', ' + n.duty,
          n.since && [' since ', time(n.since)],
          n.note && h('p', n.note),
          [!n.idle && n.error, ...(n.problems || [])].filter(Boolean).map(p => h('p.warn', p)),
        ],
        h('a', { href: '#storage/drives' }, count(n.drives, 'drive')),
        [h('code', n.address), [n.site, n.rack].filter(Boolean).map(p => h('div', p))],
        mayAdmin() && [
          n.duty ? button('Use again…', () => use(n), look) : button('Drain…', () => drain(n), look),
          !n.home && button('Remove…', () => remove(n), look),
        ],
      ]),
    ),
    h('p', h('small', 'What would the next failure cost? '), remedy('strake cluster check')),
  )
}

const invite = () =>
  ask({
    title: 'Add a machine',
    label: 'Make an invite',
    text: 'It lets one machine join within an hour.',
    command: () => 'strake cluster invite',
    go: async () => {
      const i = await post('cluster/invite')
      setTimeout(() =>
        tell(
          'Run this on the new machine',
          `${i.note} Then start its server with the drives that it will serve. Send the invite as you would send a password.`,
          { Command: 'strake cluster join ' + i.invite },
        ),
      )
      return true
    },
  })

/** @param {Api.ClusterNode} n */
const drain = n =>
  ask({
    title: `Drain ${n.name}`,
    label: 'Drain it',
    text: 'For a machine that you want to switch off. Strake moves its data to others, and shows here when it is empty.',
    command: () => `strake cluster drain ${sh(n.name)}`,
    go: async () => {
      toast((await post('cluster/drain', { name: n.name })).note)
      return true
    },
  })

/** @param {Api.ClusterNode} n */
const use = n =>
  ask({
    title: `Use ${n.name} again`,
    label: 'Use it',
    text: 'New data is stored on it, too.',
    command: () => `strake cluster uncordon ${sh(n.name)}`,
    go: async () => {
      await post('cluster/uncordon', { name: n.name })
      return true
    },
  })

/** @param {Api.ClusterNode} n */
const remove = n =>
  ask({
    title: `Remove ${n.name}`,
    label: 'Remove it',
    danger: true,
    text: 'For a machine that is gone for good. On one that still runs, use strake cluster leave instead. Strake refuses if something has no other copy.',
    fields: [{ name: 'lose', label: 'Lose what has no other copy', type: 'checkbox' }],
    command: v => `strake cluster remove ${sh(n.name)}${v.lose ? ' --lose' : ''}`,
    go: async v => {
      const r = await post('cluster/remove', { name: n.name, lose: v.lose })
      toast(r.note || `${n.name} was removed from the cluster.`)
      return true
    },
  })
