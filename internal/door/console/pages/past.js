// The earlier versions of a file.
import { h, bytes, time, sh } from './dom.js'
import { get, post, stream, mayAdmin } from './api.js'
import { ask, toast } from './ask.js'
import { asText } from './paths.js'

// versions shows them in box, if there are any. may are the rights at the file; act makes a handler of an action.
export async function versions(box, here, names, entry, may, act) {
  const path = asText(names), q = { volume: here.volume, path }, flag = here.main ? '' : ' -V ' + sh(here.volume)
  if (path === undefined || path.startsWith('/.strake/')) return
  const list = await get('versions', q).then(r => r.versions, () => [])
  if (!list.length) return
  const copy = v => ask({
    title: `Restore ${entry.name}`, label: 'Restore it', text: 'The earlier version comes back beside the file, with its date in the name. The file stays as it is.',
    command: () => `strake versions ${sh(path)} --restore ${sh(v.id)}${flag}`,
    go: async () => { toast(`It is back as ${(await post('versions/restore', { ...q, id: v.id })).path}.`) },
  })
  const replace = v => ask({
    title: `Replace ${entry.name}`, label: 'Replace it', text: 'The earlier version takes the place of the file. A snapshot of the current state is taken first.',
    command: () => `strake snapshot restore ${sh(v.snapshot)} ${sh(path)}${flag}`,
    go: () => stream('admin/snapshots/restore', { ...q, name: v.snapshot }),
  })
  box.append(h('h2', 'Earlier versions'), h('ul.events', list.map(v => {
    const href = '/v1/versions/content?' + new URLSearchParams({ ...q, id: v.id })
    return h('li', time(v.mtime), h('span', bytes(v.size), mayAdmin() && v.snapshot && ', in ' + v.snapshot, ' ',
      h('a', { href, target: '_blank', rel: 'noopener' }, 'view'), ' ', h('a', { href, download: entry.name }, 'download'), ' ',
      may.write && h('button.quiet', { onclick: act(() => copy(v)) }, 'restore'),
      mayAdmin() && v.snapshot && h('button.quiet', { onclick: act(() => replace(v)) }, 'replace the file')))
  })))
}
