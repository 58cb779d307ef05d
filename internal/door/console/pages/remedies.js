// Buttons for the commands that the server's advice names, so that nobody has to leave the console.
import { h, bytes, count, command, sh } from './dom.js'
import { get, post, stream, mayAdmin } from './api.js'
import { ask, attempt, toast, tell } from './ask.js'

// report shows lines that take a moment to read.
/** @param {string} title @param {Part[]} lines */
const report = (title, lines) =>
  setTimeout(() =>
    tell(
      title,
      h(
        'div.stack',
        lines.map(line => h('p', line)),
      ),
      {},
    ),
  )

const fsck = () =>
  ask({
    title: 'Check the store',
    label: 'Check it',
    text: 'Strake compares the metadata with the drives while it runs, and changes nothing.',
    command: () => 'strake fsck --online',
    go: async (_, say) => {
      /** @type {string[]} */
      const found = []
      await stream('admin/fsck', {}, e => {
        if (e.problem) found.push(e.problem)
        else if (e.phase) say(e.phase + '…')
      })
      report(
        'Result of the check',
        found.length ? [count(found.length, 'problem') + ':', ...found.slice(0, 200)] : ['No problem was found.'],
      )
    },
  })

const gc = () =>
  ask({
    title: 'Free unused space',
    label: 'Free it',
    text: 'The space of deleted files is freed now instead of later. The trash and snapshots stay.',
    command: () => 'strake gc --now',
    go: async () => toast(`${bytes((await post('admin/gc', { now: true })).freed_bytes)} were freed.`),
  })

const clusterCheck = () =>
  ask({
    title: 'What would the next failure cost?',
    label: 'Check',
    command: () => 'strake cluster check',
    go: async () => {
      const { findings } = await get('cluster/check')
      report(
        'What the next failure would cost',
        findings?.length ? findings.map(f => withCommands(`${f.text}. ${f.todo}`)) : ['Any one machine may fail.'],
      )
    },
  })

const drill = async () => {
  const { drives } = await get('admin/drives')
  return ask({
    title: 'Try a recovery',
    label: 'Try it',
    text: 'Strake pretends that something is lost, and reads your files from what is left. Nothing is changed.',
    fields: [
      {
        name: 'without',
        label: 'Without',
        choices: [
          ['machine', 'this machine and its disks'],
          ...drives.map(/** @returns {Choice} */ d => [d.name, 'drive ' + d.name]),
        ],
        value: 'machine',
      },
      {
        name: 'kit',
        label: 'Your recovery kit',
        type: 'textarea',
        rows: 3,
        rest: true,
        when: v => !v.password,
        hint: 'Paste it, or type its numbered lines. It is needed if the password on the server would be lost, too.',
      },
      { name: 'password', label: 'Or your copy of the password of the store', type: 'password', when: v => !v.kit },
    ],
    command: v => `strake drill --without ${sh(v.without)}${v.kit ? ' --kit kit.txt' : ''}`,
    go: async (v, say) => {
      const key = v.kit ? btoa(String.fromCharCode(...new TextEncoder().encode(v.kit))) : undefined
      await stream(
        'admin/drill',
        { without: [v.without], password: v.password, key },
        e => e.phase && say(e.phase + '…'),
      )
    },
  })
}

// A text is the address of a page, in which $2 stands for a group of the pattern.
/** @type {[pattern: RegExp, label: string, act: Action | string][]} */
const remedies = [
  [/^strake fsck --online$/, 'Check the store…', fsck],
  [/^strake gc --now$/, 'Free unused space…', gc],
  [/^strake cluster check$/, 'Check the cluster…', clusterCheck],
  [/^strake drill --without/, 'Try a recovery…', drill],
  [/^strake drive add\b/, 'Add a drive', '#storage/drives'],
  [/^strake drive mirror\b/, 'Open Drives', '#storage/drives'],
  [/^strake drive (set|replace|evacuate|remove|show) (\w[\w.-]*)(?: |$)/, 'Open the drive', '#storage/drives/$2'],
  [/^strake setup\b/, 'Open the guide', '#setup'],
  [/^strake policy set \/ copies=/, 'Choose the copies', '#setup/copies'],
  [/^strake (policy set|volume set|snapshot)\b/, 'Open Volumes', '#storage/volumes'],
  [/^strake job\b/, 'Open Activity', '#activity'],
  [/^strake cluster (invite|drain|uncordon|remove|status)\b/, 'Open Nodes', '#storage/nodes'],
  [/^strake (config|network|key)\b/, 'Open Settings', '#settings'],
]

// offer returns what stands for a command in a sentence, and for an administrator the link to where it is done.
/** @param {string} typed */
function offer(typed) {
  const [pattern, label, act] = (mayAdmin() && remedies.find(([p]) => p.test(typed))) || []
  if (!pattern || !act) return { shown: command(typed) }
  if (typeof act === 'function')
    return { shown: h('button.inline', { onclick: () => attempt(act), title: typed }, label) }
  return { shown: command(typed), label, href: pattern.exec(typed)?.[0].replace(pattern, act) }
}

// remedy is a command, and for an administrator the button that does it or leads to where it is done.
/** @param {string} typed */
export const remedy = typed => withLinks([offer(typed)])

// withCommands sets what stands in quotes and is a command of ours as one.
/** @param {string} text */
export const withCommands = text =>
  withLinks(
    text
      .split(/('strake (?:\\.|"(?:\\.|[^"\\])*"|\$'(?:\\.|[^'\\])*'|[^'"\\])+')/)
      .map(part => (part.startsWith("'strake ") ? offer(part.slice(1, -1)) : { shown: part })),
  )

// withLinks puts the links after the text, where they interrupt no sentence, and each only once.
/** @param {{ shown: Part, label?: string, href?: string }[]} parts */
function withLinks(parts) {
  const links = parts.filter((p, n) => p.href && parts.findIndex(o => o.href === p.href) === n)
  return [parts.map(p => p.shown), links.map(({ href, label }) => [' ', h('a.button.inline', { href }, label)])]
}
