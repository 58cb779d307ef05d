// The second factor of one's own account.
import { h, section, count, copy } from './dom.js'
import { post, signIn, me } from './api.js'
import { ask, toast } from './ask.js'

const password = {
  name: 'password',
  label: 'Your password',
  type: 'password',
  autocomplete: 'current-password',
  required: true,
}

// factorSection is for i, the answer of self(). act wraps what a button does.
/** @param {Api.Me} i @param {Act} act */
export function factorSection(i, act) {
  if (!i.second_factor) {
    return section(
      'Second factor',
      h('p', 'With a second factor, the console asks for a code from an authenticator app besides your password.'),
      h('div.row.end', h('button', { onclick: act(enable) }, 'Set up a second factor…')),
    )
  }
  return section(
    'Second factor',
    h(
      'p',
      'It is on, and you have ',
      count(i.recovery_codes || 0, 'recovery code', 'recovery codes'),
      ' left. Other programs need an app password from ',
      h('a', { href: '#devices' }, 'Devices'),
      '.',
    ),
    h(
      'div.row.end',
      h('button', { onclick: act(replaceCodes) }, 'New recovery codes…'),
      h('button', { onclick: act(remove) }, 'Turn it off…'),
    ),
  )
}

async function enable() {
  const { secret, uri, qr } = await post('second-factor/begin', { server: location.hostname })
  const made = await ask({
    title: 'Set up a second factor',
    label: 'Turn it on',
    text: [
      'Scan this with an authenticator app, or type the key into it. Your password then works only here: WebDAV, mounts and SMB need app passwords.',
      h(
        'span.enrol',
        h(
          'a',
          { href: uri },
          h('img', { src: 'data:image/png;base64,' + qr, alt: 'QR code for an authenticator app' }),
        ),
        h('code', { id: 'factor-key' }, secret.match(/.{4}/g)?.join(' ')),
      ),
    ],
    fields: [
      { name: 'code', label: 'Code that the app shows', autocomplete: 'one-time-code', required: true },
      password,
    ],
    go: v => post('second-factor', { secret, code: v.code, password: v.password }),
  })
  if (!made) return false
  await showCodes(made.codes, ' Then sign in again, with the next code of the app.')
  location.reload() // the session had not passed the factor
}

async function replaceCodes() {
  const made = await ask({
    title: 'New recovery codes',
    label: 'Replace them',
    text: 'Those that you have now stop working.',
    fields: [password],
    go: v => post('second-factor/recovery-codes', { password: v.password }),
  })
  return made && showCodes(made.codes, '')
}

function remove() {
  return ask({
    title: 'Turn the second factor off',
    label: 'Turn it off',
    danger: true,
    text: 'Your password alone then signs in everywhere.',
    fields: [password],
    go: async v => {
      await post('second-factor/remove', { password: v.password })
      await signIn({ user: me.user, password: v.password })
      toast('The second factor is off.')
    },
  })
}

// showCodes resolves when the person has closed the dialog.
/** @param {string[]} codes @param {string} then */
function showCodes(codes, then) {
  return new Promise(done => {
    const dialog = h(
      'dialog',
      {
        'aria-label': 'Recovery codes',
        onclose: () => {
          dialog.remove()
          done(true)
        },
      },
      h('h2', 'Recovery codes'),
      h(
        'p',
        'Each of these signs in once in place of a code, if you lose your phone. They are shown only now: keep them in a safe place.',
        then,
      ),
      h(
        'ul.recovery',
        codes.map(c => h('li', h('code', c))),
      ),
      h(
        'div.row.end',
        h('button', { type: 'button', onclick: e => copy(codes.join('\n'), e.currentTarget) }, 'copy'),
        h('button.primary', { onclick: () => dialog.close() }, 'I have saved them'),
      ),
    )
    document.body.append(dialog)
    dialog.showModal()
  })
}
