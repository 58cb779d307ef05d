// The frame: who is signed in, where one is, and which page that shows.
import { h, tabs } from './dom.js'
import { me, resume, signIn, signOut, whenSignedOut, get, mayAdmin } from './api.js'
import { attempt, toast } from './ask.js'
import { providerButton, finishSignIn } from './oidc.js'
import { member } from './rights.js'
import { allowed, route } from './routes.js'

const app = /** @type {HTMLElement} */ (document.getElementById('app'))
let main = h('main')
const nav = h('nav', { 'aria-label': 'Pages' })
let leave = () => {} // ends what the page that is shown does by itself
let person = '' // who was signed in last

function logo() {
  return h(
    'svg',
    { width: 22, height: 22, viewBox: '0 0 22 22', 'aria-hidden': 'true' },
    h('path', {
      d: 'M2 5c6 3 12 3 18 0v3c-6 3-12 3-18 0zM3 10c5 3 11 3 16 0v3c-5 3-11 3-16 0zM5 15c4 2 8 2 12 0v3c-4 2-8 2-12 0z',
      fill: 'currentColor',
    }),
  )
}

function closeDialogs() {
  for (const d of document.querySelectorAll('dialog')) {
    d.dispatchEvent(new Event('cancel')) // whoever waits for an answer goes on
    d.remove()
  }
}

async function show() {
  const { page, hash, at } = route(location.hash)
  if (location.hash && location.hash !== hash) history.replaceState(null, '', hash)
  leave()
  closeDialogs()
  const ending = new AbortController()
  leave = () => ending.abort()
  for (const a of nav.querySelectorAll('a')) {
    if (a.textContent === page.entry) a.setAttribute('aria-current', 'page')
    else a.removeAttribute('aria-current')
  }
  document.title = (page.tab ?? page.entry) + ' · Strake'
  unfold(false)
  // Each page gets its own element at once: the one that has ended takes no more clicks, and cannot draw into the next.
  const siblings = allowed().filter(p => p.entry === page.entry)
  const fresh = h(
    'main',
    { id: 'main', tabindex: '-1', 'aria-busy': 'true' },
    page.tab && [
      h('h1', page.entry),
      siblings.length > 1 && tabs(siblings.map(p => ['#' + p.address, p.tab, p === page])),
    ],
  )
  main.replaceWith(fresh)
  main = fresh
  try {
    const { default: open } = await import('./' + page.module + '.js')
    if (ending.signal.aborted) return
    await open(main, at, ending.signal)
  } catch (e) {
    if (!ending.signal.aborted) main.append(h('section', h('h2', 'This cannot be shown'), h('p.error', e.message)))
  }
  if (!ending.signal.aborted) main.setAttribute('aria-busy', 'false')
}

// On a phone the navigation is folded behind a button.
const menu = h('button.menu', { type: 'button', onclick: () => unfold(menu.ariaExpanded !== 'true') }, 'Menu')
/** @param {boolean} open */
function unfold(open) {
  menu.setAttribute('aria-expanded', String(open))
  nav.classList.toggle('open', open)
}

// guided says whether the guide opens by itself. Somebody who has given the server its drives and signs in
// with a token knows the way.
/** @param {boolean} [byLink] */
async function guided(byLink) {
  const s = await get('admin/setup').catch(() => null)
  return s?.show && (byLink || s.done.length > 0 || s.drives.length < 2)
}

/** @param {boolean} [byLink] */
async function begin(byLink) {
  if (person && person !== me.user) endWork()
  person = me.user
  const links = allowed()
    .filter((p, i, list) => p.entry !== list[i - 1]?.entry)
    .map(p => h('a', { href: '#' + p.address, 'data-page': p.address }, p.entry))
  const account = links.find(a => a.dataset.page === 'account')
  nav.replaceChildren(
    h('span.brand', logo(), h('span', 'Strake')),
    menu,
    ...links.filter(a => a !== account),
    h(
      'div.self',
      h('div', me.user),
      account,
      h(
        'button.quiet',
        {
          onclick: () =>
            attempt(async () => {
              await signOut()
              forget()
              askWho()
            }),
        },
        'Sign out',
      ),
    ),
  )
  if (!location.hash && mayAdmin() && (await guided(byLink))) history.replaceState(null, '', '#setup')
  app.replaceChildren(nav, main)
  await show()
  const s = !member() && (await get('status').catch(() => null))
  if (s) nav.querySelector('.self')?.prepend(h('div', s.version))
}

// forget leaves nothing of one person's folders to the next who signs in.
function forget() {
  history.replaceState(null, '', location.pathname)
  endWork()
}

// endWork ends a person's uploads and messages. Those outlast a session that expires, until somebody else signs in.
function endWork() {
  for (const t of document.querySelectorAll('.toast')) t.remove()
  dispatchEvent(new Event('signedout'))
}

/** @param {string} [why] */
function askWho(why) {
  leave()
  // Each request that was under way when the session ended comes here. A new form would lose what was typed since.
  const shown = app.querySelector('.signin .error')
  if (shown) {
    shown.textContent = why ?? ''
    return
  }
  const error = h('p.error', { role: 'alert' }, why)
  const token = h('input', { id: 'token', type: 'password', autocomplete: 'off' })
  const user = h('input', { id: 'user', name: 'username', autocomplete: 'username', autocapitalize: 'none' })
  const password = h('input', { id: 'password', type: 'password', autocomplete: 'current-password' })
  const code = h('input', { id: 'code', autocomplete: 'one-time-code', autocapitalize: 'none', spellcheck: 'false' })
  const codeRow = h(
    'div.field',
    { hidden: true },
    h('label', { for: 'code' }, 'Code'),
    code,
    h('small', 'From your authenticator app, or a recovery code.'),
  )
  /** @param {Event} e */
  const submit = async e => {
    e.preventDefault()
    error.textContent = ''
    try {
      await signIn(
        token.value
          ? { token: token.value }
          : { user: user.value, password: password.value, code: code.value || undefined },
      )
      await begin()
    } catch (err) {
      const asksForCode = err.field === 'code'
      if (!asksForCode || !codeRow.hidden) error.textContent = err.message
      if (asksForCode) {
        codeRow.hidden = false
        code.value = ''
        code.focus()
      }
    }
  }
  document.title = 'Sign in · Strake'
  app.replaceChildren(
    h(
      'div.signin',
      h(
        'section',
        h('span.brand', logo()),
        h('h1', 'Strake'),
        error,
        providerButton(text => {
          error.textContent = text
        }),
        h(
          'form',
          { onsubmit: submit },
          h('div.field', h('label', { for: 'user' }, 'Name'), user),
          h('div.field', h('label', { for: 'password' }, 'Password'), password),
          codeRow,
          h('div.row.end', h('button.primary', 'Sign in')),
        ),
        h(
          'form',
          { onsubmit: submit },
          h(
            'div.field',
            h('label', { for: 'token' }, 'Or a token'),
            token,
            h('small', 'Without either: ', h('code', 'strake console'), ' on the server prints a link that signs in.'),
          ),
          h('div.row.end', h('button', 'Sign in')),
        ),
      ),
    ),
  )
  user.focus()
}

// A link that signs in is #signin=SECRET, perhaps with &then=PAGE. The secret leaves the address bar and the
// tab's history before anything else happens.
const isLink = () => location.hash.startsWith('#signin=')

async function arrive() {
  const failure = await finishSignIn()
  if (failure) return askWho(failure)
  let refusal
  if (isLink()) {
    const link = new URLSearchParams(location.hash.slice(1))
    history.replaceState(null, '', link.get('then') ? '/#' + link.get('then') : '/')
    refusal = await signIn({ token: link.get('signin') ?? '' }).then(
      () => '',
      e => e.message,
    )
  }
  if (refusal !== '' && !(await resume().catch(() => false))) return askWho(refusal)
  if (refusal) toast('That link no longer works. You are still signed in as before.')
  await begin(refusal === '')
}

whenSignedOut(() => askWho('You are no longer signed in.'))
window.addEventListener('hashchange', () => {
  if (isLink()) arrive()
  else if (me.role) show().then(() => main.focus({ preventScroll: true }))
})
arrive()
