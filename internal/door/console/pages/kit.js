// The recovery kit: make one, download or print it, and say that it is saved.
import { h, command, table, time, sh } from './dom.js'
import { get, post, mayAdmin } from './api.js'
import { ask } from './ask.js'

// kitPanel leads to a saved kit, and then calls onSaved. A kit is made only on request: each has a key of its own.
/** @param {{ onSaved?: Action }} options */
export function kitPanel({ onSaved } = {}) {
  const body = h('div'),
    error = h('p.error', { role: 'alert' })
  /** @param {Action} fn @returns {Handler<Event, HTMLButtonElement>} */
  const act = fn => async e => {
    const button = e.currentTarget
    button.disabled = true
    error.textContent = ''
    try {
      await fn()
    } catch (err) {
      error.textContent = err.message
    }
    button.disabled = false
  }
  /** @param {...Part} parts */
  const show = (...parts) => body.replaceChildren(h('div', parts))

  async function overview() {
    const v = await get('admin/kits'),
      saved = v.state === 'saved'
    show(
      h('p', 'One page with everything you need when this machine is gone: where your data is, and the keys to it.'),
      outlook(v),
      saved && h('p.ok', 'A kit is saved, and it is up to date.'),
      h(
        'div.row',
        h(
          saved ? 'button' : 'button.primary',
          { type: 'button', onclick: act(make) },
          v.kits.length ? 'Make a new kit' : 'Make the kit',
        ),
        command('strake kit'),
      ),
      v.kits.length > 0 &&
        table(
          ['Kit', 'Made', 'State', ''],
          v.kits.map(k => [
            h('code', k.id),
            time(k.created),
            k.lacks ? 'out of date: ' + k.lacks : k.saved ? 'saved' : 'not known to be saved',
            h(
              'div.kit-actions',
              !k.saved &&
                !k.lacks &&
                h('button', { type: 'button', onclick: act(() => confirm(k)) }, 'I have saved it'),
              h('button', { type: 'button', onclick: act(() => revoke(k)) }, 'Revoke…'),
            ),
          ]),
        ),
    )
  }

  async function make() {
    const kit = await post('admin/kits')
    const first = h('button.primary', { type: 'button', onclick: () => download(kit) }, 'Download')
    show(
      outlook(kit),
      kit.notes?.map(n => h('p.warn', n)),
      h(
        'p',
        h('strong', 'Whoever has this page can read all your files.'),
        ' Keep it away from the server: on paper, or in a password manager. It is shown only now.',
      ),
      h('div.row', first, h('button', { type: 'button', onclick: () => print(kit) }, 'Print')),
      h('pre.kit', { tabindex: '0', role: 'region', 'aria-label': 'The recovery kit' }, kit.text),
      h(
        'div.row',
        h('button.primary', { type: 'button', onclick: act(() => confirm(kit)) }, 'I have saved it'),
        command('strake kit saved ' + sh(kit.id)),
      ),
    )
    first.focus()
  }

  /** @param {Api.KitID} kitID */
  async function confirm({ id }) {
    await post('admin/kits/saved', { id })
    await overview()
    await onSaved?.()
  }

  /** @param {Api.KitID} kitID */
  async function revoke({ id }) {
    const text = 'It will open nothing any more. If others may have it, change the keys of your buckets, too.'
    if (
      await ask({
        title: `Revoke kit ${id}`,
        text,
        label: 'Revoke',
        danger: true,
        command: () => 'strake kit remove ' + sh(id),
        go: () => post('admin/kits/revoke', { id }),
      })
    )
      await overview()
  }

  overview().catch(err => {
    error.textContent = err.message
  })
  return h('div.kit-panel', body, error)
}

/** @param {Api.Kit | Api.Kits} v */
const outlook = v => h('p' + (v.whole ? '' : '.warn'), v.outlook)

/** @param {Api.Kit} kit */
function download(kit) {
  const href = URL.createObjectURL(new Blob([kit.text], { type: 'text/plain;charset=utf-8' }))
  h('a', { href, download: kit.file_name }).click()
  setTimeout(() => URL.revokeObjectURL(href), 60000)
}

// print puts the kit alone on paper: see kit.css.
/** @param {Api.Kit} kit */
function print(kit) {
  const sheet = h('pre.kit-sheet', kit.text)
  document.querySelector('.kit-sheet')?.remove()
  document.body.append(sheet)
  addEventListener('afterprint', () => sheet.remove(), { once: true })
  window.print()
}

function openKits() {
  const close = () => {
    dialog.close()
    dialog.remove()
  }
  const dialog = h(
    'dialog.kit-dialog',
    { 'aria-label': 'Recovery kit', onclose: () => dialog.remove() },
    h('h2', 'Recovery kit'),
    kitPanel({ onSaved: close }),
    h('div.row.end', h('button', { type: 'button', onclick: close }, 'Close')),
  )
  document.body.append(dialog)
  dialog.showModal()
}

// kitCard reminds of the kit on the Safety page. Once one is saved, only administrators see it.
/** @param {Api.Status} status */
export function kitCard({ kit }) {
  if (!kit || (kit.state === 'saved' && !mayAdmin())) return null
  const saved = kit.state === 'saved'
  const text = saved
    ? 'A recovery kit is saved, and it is up to date.'
    : (kit.reminder ?? '').replace(/ (Run|Put) .*/, '') + ' You need one when this machine is gone.'
  return h(
    'section' + (saved ? '' : '.needs'),
    h('h2', 'Recovery kit'),
    h('p', text),
    mayAdmin() &&
      h(
        'div.row',
        h('button' + (saved ? '' : '.primary'), { onclick: openKits }, saved ? 'Show the kits' : 'Get the kit'),
      ),
  )
}
